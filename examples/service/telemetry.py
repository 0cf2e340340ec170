"""Import this first: spans then go to OTEL_EXPORTER_OTLP_ENDPOINT, and log lines name the task."""

import logging

from opentelemetry import trace
from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor

import mesh

trace.set_tracer_provider(provider := TracerProvider())
provider.add_span_processor(BatchSpanProcessor(OTLPSpanExporter()))
logging.basicConfig(level="INFO", format="%(asctime)s %(mesh_task)s %(mesh_step)s: %(message)s")
logging.root.handlers[0].addFilter(mesh.log_fields)
