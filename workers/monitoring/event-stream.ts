// Streams the changes of a network as server-sent events. While a client is reading, the Worker
// takes a snapshot every few seconds and sends the differences, so a watcher does not keep any
// Durable Object awake.

import type { Listing } from '../../protocol/admin/blacklist/machine.ts'
import { sleep } from '../../protocol/core/base/promises.ts'
import type { NetworkHealth } from '../../protocol/monitoring/health.ts'
import { WATCH_FOR_MS } from '../../protocol/monitoring/limits.ts'
import { getBlacklist } from '../admin/blacklist/index.ts'
import type { EdgeContext, Routes } from '../core/feature.ts'
import { limitedAddress } from '../core/middleware/client-address.ts'
import { connectionWaitMs } from '../core/middleware/rate-limit.ts'
import { ADMIN_ERRORS } from '../core/openapi.ts'
import { refuse } from '../core/refusal.ts'
import * as s from '../core/schema.ts'
import {
  getNetworkStatus,
  maySeePeers,
  SHARED_FOR_MS,
  sharedForMs,
  WHO_SEES,
} from './shared-reads.ts'
import { sharedTopology } from './topology.ts'

interface OpenStream {
  readonly address: string
  readonly endAtMs: number
}

/**
 * The open streams of this isolate, oldest first. Entries expire, because the platform may drop a
 * request without cancelling its stream.
 */
const streams = new Set<OpenStream>()

/**
 * Counts a new stream against the socket limit of its address. Returns a retry delay if the address
 * is over the limit.
 */
function countStream(c: EdgeContext): { release(): void } | { readonly retryAfterMs: number } {
  const address = limitedAddress(c.req.raw, c.env)
  const max = c.get('settings').SOCKETS_PER_ADDRESS_MAX
  if (address === undefined || max === 0) {
    return { release() {} }
  }

  const nowMs = Date.now()
  let count = 0

  for (const stream of streams) {
    if (stream.endAtMs <= nowMs) {
      streams.delete(stream)
    } else if (stream.address === address) {
      count++
    }
  }

  const retryAfterMs = count >= max ? WATCH_FOR_MS : connectionWaitMs(c.env, address, nowMs)
  if (retryAfterMs > 0) {
    return { retryAfterMs }
  }

  const stream = { address, endAtMs: nowMs + WATCH_FOR_MS }
  streams.add(stream)
  return { release: () => streams.delete(stream) }
}

const RETRY_MS = 3_000
/** Minimum interval between two snapshots, even if the reporting period is shorter. */
const WATCH_EVERY_MIN_MS = 1_000
/** Maximum number of peers whose joins and leaves a stream reports. */
const WATCH_PEERS_MAX = 500

const EVENTS_DESCRIPTION = `${WHO_SEES}

The edge checks for changes every ${SHARED_FOR_MS / 1_000} s, or more often if \`REPORT_EVERY_MS\` is below its default. It ends the stream after ${WATCH_FOR_MS / 60_000} minutes, and
browsers then reconnect. Event ids start at 1 in each stream. The data of each event is JSON:

- \`health\`: sent first, and whenever it changes. The same as GET /network/health, without \`mail\` and \`history\`
- \`peer-joined\`, \`peer-left\`: \`{ "id", "region" }\`, for at most ${WATCH_PEERS_MAX} peers
- \`refusals\`: new refusals by code
- \`blacklisted\`: a Listing; \`unblacklisted\`: \`{ "id" }\`

Callers that see only totals get \`health\` and \`refusals\`. A stream counts as a socket for \`SOCKETS_PER_ADDRESS_MAX\`.`

export const eventRoutes: Routes = {
  'GET /network/events': {
    summary: 'Follow the changes of a network as server-sent events',
    access: 'viewerIfClosed',
    description: EVENTS_DESCRIPTION,
    query: { network: s.networkName },
    responses: { 200: { description: 'The stream', content: { 'text/event-stream': s.text() } } },
    errors: ADMIN_ERRORS,
    handler: networkEvents,
  },
}

async function networkEvents(c: EdgeContext): Promise<Response> {
  const maySee = await maySeePeers(c)
  if (maySee instanceof Response) {
    return maySee
  }

  const admission = countStream(c)
  if ('retryAfterMs' in admission) {
    return refuse(
      c,
      429,
      'rate-limited',
      'too many event streams from this address; try again later',
      admission,
    )
  }

  return c.body(createEventStream({ c, maySee }, admission.release), 200, {
    'Content-Type': 'text/event-stream; charset=utf-8',
    'X-Accel-Buffering': 'no', // A proxy that buffers the stream delays the events.
  })
}

interface WatchedNetwork {
  readonly c: EdgeContext
  /** True if the caller may see individual peers and the blacklist. */
  readonly maySee: boolean
}

interface Snapshot {
  readonly health: Omit<NetworkHealth, 'mail' | 'history'> & { readonly network: string }
  /** Each peer's region, keyed by PeerId. */
  readonly peers: ReadonlyMap<string, string>
  readonly bans: ReadonlyMap<string, Listing>
}

/** Returns a stream that polls for changes only while the client is reading. */
function createEventStream(
  watched: WatchedNetwork,
  release: () => void,
): ReadableStream<Uint8Array> {
  const encoder = new TextEncoder()
  const everyMs = Math.max(WATCH_EVERY_MIN_MS, sharedForMs(watched.c))
  const endAtMs = Date.now() + WATCH_FOR_MS
  const cancelled = new AbortController()
  let previous: Snapshot | undefined
  let lastEventId = 0

  const formatEvent = ({ event, data }: Change) => {
    lastEventId++
    return `id: ${lastEventId}\nevent: ${event}\ndata: ${JSON.stringify(data)}\n\n`
  }

  return new ReadableStream<Uint8Array>(
    {
      async pull(controller) {
        const isFirst = previous === undefined
        if (!isFirst) {
          await sleep(everyMs, cancelled.signal).catch(() => {})
        }

        if (cancelled.signal.aborted) {
          return
        }

        if (Date.now() >= endAtMs) {
          return controller.close()
        }

        const current = await takeSnapshot(watched)
        if (cancelled.signal.aborted) {
          return
        }

        const chunks = listChanges(previous, current).map(formatEvent)
        previous = current

        // Send a comment even if nothing has changed, because only a write reveals that the client
        // is gone.
        const text = chunks.length === 0 ? ': nothing new\n\n' : chunks.join('')
        controller.enqueue(encoder.encode(isFirst ? `retry: ${RETRY_MS}\n\n${text}` : text))
      },
      cancel() {
        cancelled.abort()
        release()
      },
    },
    { highWaterMark: 0 },
  )
}

async function takeSnapshot({ c, maySee }: WatchedNetwork): Promise<Snapshot> {
  const network = c.get('network')
  const status = await getNetworkStatus(c, network)
  const { mail: _mail, history: _history, ...health } = status.health

  const { peers } = maySee ? await sharedTopology(c, WATCH_PEERS_MAX) : { peers: [] }
  const listings = maySee ? await getBlacklist(c, network).listings() : []

  return {
    health: { network, ...health },
    peers: new Map(peers.map(({ id, region }) => [id, region])),
    bans: new Map(listings.map((listing) => [listing.id as string, listing])),
  }
}

interface Change {
  readonly event: string
  readonly data: unknown
}

/** Returns the events that lead from one snapshot to the next. The first yields only `health`. */
function listChanges(previous: Snapshot | undefined, current: Snapshot): readonly Change[] {
  if (previous === undefined) {
    return [{ event: 'health', data: current.health }]
  }

  const changes: Change[] = []

  const withoutTime = ({ health }: Snapshot) => JSON.stringify({ ...health, atMs: 0 })
  if (withoutTime(previous) !== withoutTime(current)) {
    changes.push({ event: 'health', data: current.health })
  }

  for (const [id, region] of entriesNotIn(current.peers, previous.peers)) {
    changes.push({ event: 'peer-joined', data: { id, region } })
  }

  for (const [id, region] of entriesNotIn(previous.peers, current.peers)) {
    changes.push({ event: 'peer-left', data: { id, region } })
  }

  for (const [, listing] of entriesNotIn(current.bans, previous.bans)) {
    changes.push({ event: 'blacklisted', data: listing })
  }

  for (const [id] of entriesNotIn(previous.bans, current.bans)) {
    changes.push({ event: 'unblacklisted', data: { id } })
  }

  // We ignore counts that have decreased, because a decrease only means that old refusals have left
  // the measurement window.
  const newRefusals = Object.entries(current.health.refusals)
    .map(([code, count]) => [code, count - (previous.health.refusals[code] ?? 0)] as const)
    .filter(([, count]) => count > 0)
  if (newRefusals.length > 0) {
    changes.push({ event: 'refusals', data: Object.fromEntries(newRefusals) })
  }

  return changes
}

function entriesNotIn<Value>(map: ReadonlyMap<string, Value>, other: ReadonlyMap<string, Value>) {
  return [...map].filter(([key]) => !other.has(key))
}
