"""Writes with the client of examples/python in a span, and prints the id of its trace: traced_put.py HOST:PORT"""

import os
import sys

from client import Store
from opentelemetry import trace
from opentelemetry.exporter.otlp.proto.grpc import trace_exporter as over_grpc
from opentelemetry.exporter.otlp.proto.http import trace_exporter as over_http
from opentelemetry.instrumentation.grpc import GrpcInstrumentorClient
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor

exporter = over_grpc if os.environ["OTEL_EXPORTER_OTLP_PROTOCOL"] == "grpc" else over_http
provider = TracerProvider()
provider.add_span_processor(BatchSpanProcessor(exporter.OTLPSpanExporter()))
trace.set_tracer_provider(provider)
GrpcInstrumentorClient().instrument()

with trace.get_tracer("test").start_as_current_span("put") as span:
    Store(sys.argv[1:]).put(b"secret", b"secret")
provider.shutdown()
print(trace.format_trace_id(span.get_span_context().trace_id))
