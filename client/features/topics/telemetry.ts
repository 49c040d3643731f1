// Adds topics to the monitoring reports that the client sends to the edge: the links to our
// neighbours, and a tracing span for each sampled message.

import { readTraceId, type TopicMessage } from '../../../protocol/features/topics/message.ts'
import { type Endpoint, extendCore, type FeatureHost, oncePer } from '../../host/index.ts'

/** Returns the current neighbours in one topic. */
type GetNeighbours = () => readonly Endpoint[]

/** The open topics of a client, whose links are listed whenever it makes a report. */
const getOpenTopics = oncePer((host: FeatureHost) => {
  const topics = new Set<GetNeighbours>()
  extendCore(host, {
    topicNeighbours: () => [...topics].flatMap((getNeighbours) => getNeighbours()),
  })

  return topics
})

/** Includes a topic's links in the client's reports until the topic closes. */
export function reportLinks(
  host: FeatureHost,
  getNeighbours: GetNeighbours,
  closed: AbortSignal,
): void {
  const topics = getOpenTopics(host)
  topics.add(getNeighbours)
  closed.addEventListener('abort', () => topics.delete(getNeighbours))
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

/** Records a span for a received message. Its outcome is the route by which the message arrived. */
export function traceReceived(
  host: FeatureHost,
  message: TopicMessage,
  via: 'direct' | 'relay',
): void {
  const endSpan = startSpan(host, message, { isSender: false })
  endSpan?.(via)
}

/**
 * Returns the function that ends the span with an outcome, or undefined if the message is not
 * sampled.
 */
function startSpan(host: FeatureHost, message: TopicMessage, { isSender }: { isSender: boolean }) {
  return host.report.tracer?.start({
    type: 'topic message',
    id: readTraceId(message),
    bytes: message.bytes.length,
    isSender,
  })
}
