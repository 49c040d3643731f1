# Alerts on what /metrics says, as Prometheus reads them (rule_files). Isolates come and go and each
# counts its own: rates are summed over whatever isolates were scraped.
groups:
  - name: waypost
    rules:
      - alert: WaypostObjectsUnhealthy
        expr: max by (part) (waypost_edge_health{status=~"unavailable|unknown"}) == 1
        for: 2m
        labels: { severity: page }
        annotations:
          summary: "The part {{ $labels.part }} has an outage, or its state is unknown: /health has the cause"
      - alert: WaypostFailing
        expr: >
          sum(rate(waypost_http_requests_total{status=~"5..",status!="501"}[5m]))
          / sum(rate(waypost_http_requests_total[5m])) > 0.05
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "More than one request in twenty fails: the log has a line for each kind"
      - alert: WaypostMisconfigured
        expr: sum(rate(waypost_refusals_total{code="misconfigured"}[5m])) > 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "A setting cannot be used; the answer to any request names it"
      - alert: WaypostShedding
        expr: sum by (priority) (rate(waypost_shed_total[5m])) > 1
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "Requests of priority {{ $labels.priority }} are turned away: there is too much, or objects are slow"
      - alert: WaypostSlow
        expr: >
          histogram_quantile(0.95,
            sum by (le, class) (rate(waypost_object_call_duration_seconds_bucket[5m]))) > 1
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "One call of {{ $labels.class }} in twenty takes more than a second"
      - alert: WaypostProofOfWorkHard
        expr: max(waypost_proof_of_work_bits) >= 19
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "Proofs of work are eight times the work they are when it is calm: a crowd, or an attack on admission"
      - alert: WaypostNetworkUnhealthy
        expr: max by (network) (waypost_network_health{status="unhealthy"}) == 1
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "The edge of {{ $labels.network }} has an outage or is out of quota: /health has the cause"
      - alert: WaypostLinksByRelay
        expr: >
          sum by (network) (max by (network, path) (waypost_network_links{path="relay"}))
          / sum by (network) (max by (network, path) (waypost_network_links)) > 0.8
          and sum by (network) (max by (network, path) (waypost_network_links)) > 50
        for: 30m
        labels: { severity: ticket }
        annotations:
          summary: "Four of five links of {{ $labels.network }} go by the relay: STUN or TURN may be out of reach"
      - alert: WaypostMailWaits
        expr: max by (network) (sum by (network) (waypost_network_messages)) > 100000
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: "Much mail waits in {{ $labels.network }}"
