// Streams the changes of a network as server-sent events. While a client is reading, the Worker
// takes a snapshot every few seconds and sends the differences, so a watcher does not keep any
// Durable Object awake.

import { sleep } from '../../protocol/core/base/promises.ts'
import { STREAM_LIFETIME_MS } from '../../protocol/monitoring/limits.ts'
import type { EdgeContext, Routes } from '../core/feature.ts'
import { ADMIN_ERRORS } from '../core/openapi.ts'
import { refuse } from '../core/refusal.ts'
import * as s from '../core/schema.ts'
import { CACHE_LIFETIME_MS, cacheLifetimeMs } from './shared-reads.ts'
import {
  type Change,
  listChanges,
  type Snapshot,
  takeSnapshot,
  WATCH_PEERS_MAX,
  type WatchedNetwork,
} from './snapshots.ts'
import { admitStream } from './stream-limit.ts'
import { findVisibility, WHO_SEES } from './visibility.ts'

const RECONNECT_AFTER_MS = 3_000
/** Minimum interval between two snapshots, even if the reporting period is shorter. */
const SNAPSHOT_EVERY_MIN_MS = 1_000

const EVENTS_DESCRIPTION = `${WHO_SEES}

The edge checks for changes every ${CACHE_LIFETIME_MS / 1_000} s, or more often if \`REPORT_EVERY_MS\` is below its default. It ends the stream after ${STREAM_LIFETIME_MS / 60_000} minutes, and
browsers then reconnect. Event ids start at 1 in each stream. The data of each event is JSON:

- \`health\`: sent first, and whenever it changes. The same as GET /network/health, without \`mail\`, \`history\` and the check of storage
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
  const visibility = await findVisibility(c)
  if (visibility instanceof Response) {
    return visibility
  }

  const admission = admitStream(c)
  if (admission.kind === 'refused') {
    const message = 'too many event streams from this address; try again later'
    return refuse(c, 429, 'rate-limited', message, { retryAfterMs: admission.retryAfterMs })
  }

  return c.body(createEventStream({ c, visibility }, admission.release), 200, {
    'Content-Type': 'text/event-stream; charset=utf-8',
    'X-Accel-Buffering': 'no', // A proxy that buffers the stream delays the events.
  })
}

/** Returns a stream that polls for changes only while the client is reading. */
function createEventStream(
  watched: WatchedNetwork,
  release: () => void,
): ReadableStream<Uint8Array> {
  const encoder = new TextEncoder()
  const everyMs = Math.max(SNAPSHOT_EVERY_MIN_MS, cacheLifetimeMs(watched.c))
  const endAtMs = Date.now() + STREAM_LIFETIME_MS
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
          // The sleep rejects only if the stream is cancelled, which we check next.
          await sleep(everyMs, cancelled.signal).catch(() => {})
        }

        if (cancelled.signal.aborted) {
          return
        }

        if (Date.now() >= endAtMs) {
          release()
          return controller.close()
        }

        const current = await takeSnapshot(watched).catch((error: unknown) => {
          // A stream that fails is never cancelled.
          release()
          throw error
        })
        if (cancelled.signal.aborted) {
          return
        }

        const chunks = listChanges(previous, current).map(formatEvent)
        previous = current

        // Send a comment even if nothing has changed, because only a write reveals that the client
        // is gone.
        const text = chunks.length === 0 ? ': nothing new\n\n' : chunks.join('')
        controller.enqueue(
          encoder.encode(isFirst ? `retry: ${RECONNECT_AFTER_MS}\n\n${text}` : text),
        )
      },
      cancel() {
        cancelled.abort()
        release()
      },
    },
    { highWaterMark: 0 },
  )
}
