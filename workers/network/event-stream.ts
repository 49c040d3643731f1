// Changes of a network as server-sent events. The Worker compares what it sees every few seconds, while a client
// reads. So a watcher keeps no Durable Object awake.

import type { Listing } from '../../protocol/blacklist/types.ts'
import { WATCH_EVERY_MS, WATCH_FOR_MS, WATCH_PEERS_MAX } from '../../protocol/network/limits.ts'
import { regionName } from '../../protocol/network/room-summary.ts'
import { mergeTopologies } from '../../protocol/network/topology.ts'
import { addCounts } from '../../protocol/network/traffic-counts.ts'
import { blacklistOf } from '../blacklist/index.ts'
import type { EdgeContext, Routes } from '../core/feature.ts'
import { refuse } from '../core/refusal.ts'
import { networkName, text } from '../core/schema.ts'
import { type HealthBody, healthBody } from './health.ts'
import { takeSnapshot, watchEveryMs } from './snapshots.ts'
import { countStream } from './stream-limit.ts'
import { maySeePeers, peerIdsOf, WHO_SEES } from './topology.ts'

const RETRY_MS = 3_000

const EVENTS = `${WHO_SEES}

The edge looks every ${WATCH_EVERY_MS / 1_000} s, or more often if \`REPORT_EVERY_MS\` is below a minute. It ends the stream after ${WATCH_FOR_MS / 60_000} minutes, and
browsers then reconnect. Ids of events count from 1 in each stream. Data is JSON:

- \`health\`: first, and whenever it changes. As in GET /network/health, without \`mail\` and \`history\`
- \`peer-joined\`, \`peer-left\`: \`{ "id", "region" }\`, of at most ${WATCH_PEERS_MAX} peers, and only while all registries answer
- \`refusals\`: new refusals by code
- \`blacklisted\`: a Listing; \`unblacklisted\`: \`{ "id" }\`

Callers that see only totals get \`health\` and \`refusals\`. A stream counts as a socket for \`RATE_CONNECTIONS\`.`

export const eventRoutes: Routes = {
  'GET /network/events': {
    summary: 'Follow the changes of a network as server-sent events',
    access: 'public',
    description: EVENTS,
    query: { network: networkName },
    answers: { 200: { description: 'The stream', content: { 'text/event-stream': text() } } },
    errors: { 401: ['admin-missing'], 403: ['admin-wrong'], 501: ['admin-off'] },
    handler: networkEvents,
  },
}

async function networkEvents(c: EdgeContext): Promise<Response> {
  const maySee = await maySeePeers(c)
  if (maySee instanceof Response) return maySee
  const counted = countStream(c)
  if ('retryAfterMs' in counted)
    return refuse(
      c,
      429,
      'rate-limited',
      'too many event streams from this address; try again later',
      counted,
    )
  return c.body(watch({ c, maySee }, counted.release), 200, {
    'Content-Type': 'text/event-stream; charset=utf-8',
    'Cache-Control': 'no-store',
    'X-Accel-Buffering': 'no', // A proxy that buffers the stream delays the events.
  })
}

interface WatchedNetwork {
  readonly c: EdgeContext
  /** Includes peers and the blacklist. */
  readonly maySee: boolean
}

interface Snapshot {
  readonly health: HealthBody
  /** The regions of peers, by PeerId. */
  readonly peers: ReadonlyMap<string, string>
  readonly listed: ReadonlyMap<string, Listing>
  /** True if a registry did not answer. Then missing peers may still be there. */
  readonly partial: boolean
}

/** Asks for changes only while a client reads. */
function watch(watched: WatchedNetwork, release: () => void): ReadableStream<Uint8Array> {
  const encoder = new TextEncoder()
  const everyMs = watchEveryMs(watched.c)
  const endAtMs = Date.now() + WATCH_FOR_MS
  let events = 0
  let before: Snapshot | undefined
  let gone: (() => void) | undefined
  let ended = false
  const formatEvent = (event: string, data: unknown) =>
    `id: ${++events}\nevent: ${event}\ndata: ${JSON.stringify(data)}\n\n`
  return new ReadableStream<Uint8Array>(
    {
      async pull(controller) {
        const first = before === undefined
        if (!first)
          await pause(everyMs, (stop) => {
            gone = stop
          })
        if (ended) return
        if (Date.now() >= endAtMs) return controller.close()
        const now = await look(watched)
        if (ended) return
        const chunks = changes(before, now).map(([event, data]) => formatEvent(event, data))
        before = now
        // Sends a comment if nothing changed, because only a write shows that the client is gone.
        const text = chunks.length === 0 ? ': nothing new\n\n' : chunks.join('')
        controller.enqueue(encoder.encode(first ? `retry: ${RETRY_MS}\n\n${text}` : text))
      },
      cancel() {
        ended = true
        release()
        gone?.()
      },
    },
    { highWaterMark: 0 },
  )
}

async function look({ c, maySee }: WatchedNetwork): Promise<Snapshot> {
  const network = c.get('network')
  const snapshots = await takeSnapshot(c, network)
  const answered = snapshots.filter((each) => each !== undefined)
  const topology = mergeTopologies(
    answered.map((each) => each.topology),
    WATCH_PEERS_MAX,
  )
  const names = maySee ? peerIdsOf(topology) : []
  const listings = maySee ? await blacklistOf(c, c.get('network')).listings() : []
  return {
    health: healthBody(
      c,
      network,
      answered.map(({ view }) => view),
    ),
    peers: new Map(names.map((name, at) => [name, regionName(topology.regions[at] ?? 0)])),
    listed: new Map(listings.map((listing) => [listing.id as string, listing])),
    partial: answered.length < snapshots.length,
  }
}

type Change = readonly [event: string, data: unknown]

export function changes(before: Snapshot | undefined, now: Snapshot): readonly Change[] {
  const events: Change[] = []
  const { history: _, atMs, ...health } = now.health
  if (before === undefined || differs(before.health, now.health)) events.push(['health', { atMs, ...health }])
  if (before === undefined) return events
  // If a registry did not answer, its peers are missing, but may still be there. So joins and leaves are not reported.
  if (!before.partial && !now.partial) events.push(...peerChanges(before, now))
  const more = moreRefusals(before.health.refusals, now.health.refusals)
  if (Object.keys(more).length > 0) events.push(['refusals', more])
  return events
}

function peerChanges(before: Snapshot, now: Snapshot): readonly Change[] {
  const events: Change[] = []
  for (const [id, region] of now.peers)
    if (!before.peers.has(id)) events.push(['peer-joined', { id, region }])
  for (const [id, region] of before.peers) if (!now.peers.has(id)) events.push(['peer-left', { id, region }])
  for (const [id, listing] of now.listed) if (!before.listed.has(id)) events.push(['blacklisted', listing])
  for (const id of before.listed.keys()) if (!now.listed.has(id)) events.push(['unblacklisted', { id }])
  return events
}

function differs(a: HealthBody, b: HealthBody): boolean {
  const plain = ({ atMs: _, history: __, ...rest }: HealthBody) => JSON.stringify(rest)
  return plain(a) !== plain(b)
}

/** Returns the increases. Decreases only mean that old refusals have left the time window. */
function moreRefusals(before: HealthBody['refusals'], now: HealthBody['refusals']): Record<string, number> {
  const minus = Object.fromEntries(Object.entries(before).map(([code, count]) => [code, -count]))
  return Object.fromEntries(Object.entries(addCounts(now, minus)).filter(([, count]) => count > 0))
}

/** Resolves after this time, or earlier if the function is called that `stoppable` gets. */
function pause(ms: number, stoppable: (stop: () => void) => void): Promise<void> {
  return new Promise((resolve) => {
    const timer = setTimeout(resolve, ms)
    stoppable(() => {
      clearTimeout(timer)
      resolve()
    })
  })
}
