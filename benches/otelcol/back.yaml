# A sampler of the second tier keeps all traces. It appends protobuf messages to OUT, each after its length in 4 bytes, big-endian.
receivers:
  otlp:
    protocols:
      grpc: {endpoint: "${env:LISTEN}"}
processors:
  tail_sampling:
    decision_wait: 5s
    num_traces: 200000
    policies: [{name: all, type: always_sample}]
exporters:
  file: {path: "${env:OUT}", format: proto, append: true}
service:
  telemetry:
    metrics: {level: none}
    logs: {level: info}
  pipelines:
    traces: {receivers: [otlp], processors: [tail_sampling], exporters: [file]}
