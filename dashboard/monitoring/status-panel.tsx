// The Status panel: a network's health, the reasons for it, and its key metrics. When the edge
// stops responding, the panel keeps the last data and says how old it is.

import { useLayoutEffect } from 'hono/jsx/dom'
import { checkHealth } from '../edge/health.ts'
import type { EdgeResource } from '../edge/resource.ts'
import { bytes, clock, count, duration, latency, percent, plural, UNKNOWN } from '../format.ts'
import { announce } from '../ui/announce.ts'
import { Panel } from '../ui/panel.tsx'
import { type Label, Pill } from '../ui/pill.tsx'
import type { HealthStatus, NetworkHealth } from './responses.ts'

const LABELS: Readonly<Record<HealthStatus | 'loading' | 'unavailable', Label>> = {
  healthy: { tone: 'good', text: 'Healthy' },
  degraded: { tone: 'warning', text: 'Degraded' },
  unhealthy: { tone: 'bad', text: 'Unhealthy' },
  unknown: { tone: 'quiet', text: 'Unknown' },
  loading: { tone: 'quiet', text: 'Loading…' },
  unavailable: { tone: 'bad', text: 'Unavailable' },
}

interface StatusProps {
  readonly health: EdgeResource<NetworkHealth>
  readonly everyMs: number
}

export function StatusPanel({ health, everyMs }: StatusProps) {
  const { value, failure } = health
  const status = failure ? 'unavailable' : (value?.status ?? 'loading')
  const { tone, text } = LABELS[status]

  useLayoutEffect(() => {
    announce(`Network status: ${status}`)

    // The header polls rarely, and would go on saying that the edge is up.
    if (status === 'unavailable') {
      checkHealth()
    }
  }, [status])

  const summary = (
    <>
      <Pill id="network-pill" tone={tone}>
        {text}
      </Pill>
      <ul class="reasons">
        {value?.reasons.map((reason) => (
          <li key={reason}>{reason}</li>
        ))}
      </ul>
      <p id="network-freshness" class={failure ? 'freshness stale' : 'freshness'}>
        {describeFreshness({ health, everyMs })}
      </p>
    </>
  )

  return (
    <Panel id="status" title="Status" class="status-panel" beside={summary}>
      {value && <Tiles {...value} />}
    </Panel>
  )
}

function describeFreshness({ health: { failure, loadedAtMs }, everyMs }: StatusProps): string {
  if (loadedAtMs === undefined) {
    return failure?.message ?? ''
  }

  if (failure === undefined) {
    return `Updated every ${duration(everyMs)}`
  }

  const age = duration(Date.now() - loadedAtMs)
  return `No update for ${age}. This data is from ${clock(loadedAtMs)}. ${failure.message}`
}

function Tiles(health: NetworkHealth) {
  const { peers, peerStatus, rooms, meshes, links, traffic, dht, consensus } = health
  const linkCount = links.direct + links.relay
  const direct = linkCount === 0 ? UNKNOWN : `${Math.round((100 * links.direct) / linkCount)} %`

  // The rate is rounded down, so that 100 % means that nothing was lost.
  const delivered =
    traffic.successRate === null ? UNKNOWN : `${Math.floor(traffic.successRate * 1_000) / 10} %`

  const hasAgreements = consensus.decisions > 0 || consensus.participation !== null
  const otherStatuses = (['degraded', 'unhealthy', 'disconnected'] as const).map(
    (status) => `${count(peerStatus[status])}\u00a0${status}`,
  )

  return (
    <dl class="tiles">
      <Tile name="Peers" value={count(peers)} detail={`in ${plural(rooms, 'room')}`} />
      <Tile
        name="Healthy peers"
        value={count(peerStatus.healthy)}
        detail={otherStatuses.join(', ')}
      />
      <Tile
        name="Topic mesh peers"
        value={count(meshes.members)}
        detail={`in ${plural(meshes.groups, 'group')}`}
      />
      <Tile
        name="Direct links"
        value={direct}
        detail={`${count(links.direct)} of ${count(linkCount)}`}
      />
      <Tile
        name="Median latency"
        value={latency(links.medianRttMs)}
        detail={`p95 ${latency(links.p95RttMs)}`}
      />
      <Tile
        name="Relayed messages"
        value={count(traffic.messages)}
        detail={`${bytes(traffic.bytes)} in ${duration(traffic.windowMs)}`}
      />
      <Tile
        name="Delivered"
        value={delivered}
        detail={`${count(traffic.refused)} refused, ${count(traffic.dropped)} dropped`}
      />
      <Tile
        name="DHT records"
        value={count(dht.records)}
        detail={`${count(dht.gets)} gets, ${count(dht.found)} found; ${count(dht.puts)} puts`}
      />
      {hasAgreements && (
        <Tile
          name="Time to a decision"
          value={latency(consensus.meanDecisionMs)}
          detail={`${plural(consensus.decisions, 'decision')}, ${percent(consensus.participation)} voted`}
        />
      )}
    </dl>
  )
}

function Tile({ name, value, detail }: { name: string; value: string; detail: string }) {
  return (
    <div>
      <dt>{name}</dt>
      <dd class="figure">{value}</dd>
      <dd class="more">{detail}</dd>
    </div>
  )
}
