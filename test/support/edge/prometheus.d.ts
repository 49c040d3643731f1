// Type declarations for the Prometheus text parser, which ships without any.

declare module 'parse-prometheus-text-format' {
  export default function parsePrometheusTextFormat(text: string): unknown
}
