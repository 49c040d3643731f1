// Adds topics to the monitoring reports that the client sends to the edge. subscription.ts uses it
// to report its links to other subscribers (its *neighbours*), and to record a tracing span for
// each sampled message.

import { readTraceId, type TopicMessage } from '../../protocol/topics/message.ts'
import { type Endpoint, type FeatureHost, oncePer } from '../core/index.ts'
import { extendCore, getLinks } from '../core/internals.ts'

interface Neighbours {
  readonly endpoints: readonly Endpoint[]
}

/**
 * Returns the neighbours of each open topic. The first call adds their links to the client's
 * reports.
 */
const getOpenTopics = oncePer((host: FeatureHost) => {
  const topics = new Set<Neighbours>()

  const topicLinks = () =>
    [...topics]
      .flatMap(({ endpoints }) => endpoints)
      .flatMap((endpoint) => getLinks(host).find(endpoint) ?? [])
      .filter(({ isReachable }) => isReachable)
      .map(({ endpoint, directAliveAtMs, roundTripMs }) => {
        // Only a link with an open direct connection has this time.
        const direct = directAliveAtMs !== undefined
        return { peer: endpoint.id, direct, roundTripMs }
      })

  extendCore(host, { topicLinks })
  return topics
})

/** Includes a topic's links in the client's reports until the topic closes. */
export function reportLinks(host: FeatureHost, neighbours: Neighbours, closed: AbortSignal): void {
  const topics = getOpenTopics(host)
  topics.add(neighbours)
  closed.addEventListener('abort', () => topics.delete(neighbours))
}

/** Records a span that lasts until our own message has been sent, or has failed. */
export function traceSent(host: FeatureHost, message: TopicMessage, sent: Promise<void>): void {
  const endSpan = startSpan(host, message, { isSender: true })
  if (endSpan !== undefined) {
    sent.then(
      () => endSpan('done'),
      () => endSpan('failed'),
    )
  }
}

/** Records the route by which a message has arrived. */
export function traceReceived(
  host: FeatureHost,
  message: TopicMessage,
  via: 'direct' | 'relay',
): void {
  const endSpan = startSpan(host, message, { isSender: false })
  endSpan?.(via)
}

/** Returns the function that ends the span, or undefined if the message is not sampled. */
function startSpan(host: FeatureHost, message: TopicMessage, { isSender }: { isSender: boolean }) {
  return host.report.tracer?.start({
    type: 'topic message',
    id: readTraceId(message),
    bytes: message.bytes.length,
    isSender,
  })
}
