"""The cost of the members' own spans: puts without an export, and with two shares of the requests sampled."""

from functools import partial

from servers import Collectors, Failure, Members, fetch

from .programs import find
from .results import Sample
from .rounds import Run
from .stores import PUT_SECONDS, put

CLIENTS = (1, 64)
SHARES = {"no export": 0, "1 in 100": 0.01, "every request": 1}


def count_spans(members: Members, outcome: str) -> int:
    pattern = rf"\nquorate_own_spans_{outcome}_total\S* (\d+)"
    return sum(int(find(pattern, fetch(address, "/metrics"))) for address in members.metrics)


def sampled_puts(run: Run, clients: int, share: float) -> Sample:
    # The collector runs in every trial, so that only the export differs.
    with Collectors(run.quorate, 1) as collector:
        variables = {
            "OTEL_EXPORTER_OTLP_ENDPOINT": f"http://{collector.http[0]}",
            "OTEL_TRACES_SAMPLER": "parentbased_traceidratio",
            "OTEL_TRACES_SAMPLER_ARG": str(share),
            # The default of five seconds would put most of the export after the end of a round.
            "OTEL_BSP_SCHEDULE_DELAY": "500",
        }
        with Members(run.quorate, env=variables if share else None, has_metrics=True) as members:
            sample = put(run, members, clients, *run.timing(PUT_SECONDS))
            if not share:
                return sample | {"dropped": 0}
            if count_spans(members, "exported") == 0 and not run.results.is_quick:
                raise Failure("the members have exported no spans")
            return sample | {"dropped": count_spans(members, "dropped")}


def puts(run: Run) -> None:
    for clients in CLIENTS:
        run.compare("tracing", str(clients), {name: partial(sampled_puts, run, clients, share) for name, share in SHARES.items()})
