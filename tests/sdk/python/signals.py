"""Sends a span, a metric and a log record to one endpoint: signals.py grpc | http. Prints the id of the trace."""

import importlib
import os
import sys

from opentelemetry.sdk._logs import LoggerProvider
from opentelemetry.sdk._logs.export import BatchLogRecordProcessor
from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import PeriodicExportingMetricReader
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor


def exporter(module, name):
    return getattr(importlib.import_module(f"opentelemetry.exporter.otlp.proto.{sys.argv[1]}.{module}"), name)()


service = os.environ["OTEL_SERVICE_NAME"]
traces, logs = TracerProvider(), LoggerProvider()
traces.add_span_processor(BatchSpanProcessor(exporter("trace_exporter", "OTLPSpanExporter")))
logs.add_log_record_processor(BatchLogRecordProcessor(exporter("_log_exporter", "OTLPLogExporter")))
metrics = MeterProvider([PeriodicExportingMetricReader(exporter("metric_exporter", "OTLPMetricExporter"))])

with traces.get_tracer("shop").start_as_current_span("checkout") as span:
    metrics.get_meter("shop").create_counter(f"orders.{service}").add(3)
    logs.get_logger("shop").emit(body=f"an order of {service}")
for provider in traces, metrics, logs:
    provider.shutdown()
print(f"{span.get_span_context().trace_id:032x}")
