# The first tier chooses a sampler by the trace id. Its queues and retries have their default settings.
receivers:
  otlp:
    protocols:
      grpc: {endpoint: "${env:LISTEN}"}
exporters:
  load_balancing:
    routing_key: traceID
    protocol:
      otlp:
        tls: {insecure: true}
        compression: none
    resolver:
      static:
        hostnames: ["${env:FIRST}", "${env:SECOND}"]
service:
  telemetry:
    metrics: {level: none}
    logs: {level: info}
  pipelines:
    traces: {receivers: [otlp], exporters: [load_balancing]}
