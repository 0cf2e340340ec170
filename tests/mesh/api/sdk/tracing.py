"""OpenTelemetry's own SDK as the program's tracer provider, with the spans kept in memory."""

import pytest


class Spans:
    def __init__(self, provider, exporter):
        self.tracer = provider.get_tracer("test")
        self.all = exporter.get_finished_spans

    def named(self, prefix):
        return sorted((it for it in self.all() if it.name.startswith(prefix)), key=_start)

    def outcomes(self):
        return [it.attributes["mesh.outcome"] for it in self.named("process")]

    def ancestry(self, span):
        """Return the names from the root of the trace down to *span*."""
        by_id = {it.context.span_id: it for it in self.all()}
        above = [] if span.parent is None else self.ancestry(by_id[span.parent.span_id])
        return [*above, span.name]

    def text(self):
        return "".join(it.to_json() for it in self.all())


def _start(span):
    return span.start_time


@pytest.fixture
def spans(monkeypatch, caplog):
    from opentelemetry import trace
    from opentelemetry.sdk.trace import TracerProvider
    from opentelemetry.sdk.trace.export import SimpleSpanProcessor
    from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

    exporter = InMemorySpanExporter()
    provider = TracerProvider(shutdown_on_exit=False)
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    # `set_tracer_provider` works only once in a process.
    monkeypatch.setattr(trace, "_TRACER_PROVIDER", provider)
    yield Spans(provider, exporter)
    assert not [it for it in caplog.get_records("call") if it.name.startswith("opentelemetry")]
