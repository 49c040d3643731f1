// Adds topics to the monitoring reports that the client sends to the edge. subscription.ts uses it
// to report its links to other subscribers (its *neighbours*), and to record a tracing span for
// each sampled message.

import { readTraceId, type TopicMessage } from '../../protocol/topics/message.ts'
import { type Endpoint, type FeatureHost, oncePer } from '../core/index.ts'
import { extendCore, getLinks } from '../core/internals.ts'

/** Returns the current neighbours in one topic. */
type GetNeighbours = () => readonly Endpoint[]

/** Lists the links of all of a client's open topics whenever the client makes a report. */
class TopicLinkReports {
  readonly #openTopics = new Set<GetNeighbours>()
  readonly #host: FeatureHost

  constructor(host: FeatureHost) {
    this.#host = host
    extendCore(host, { topicLinks: () => this.#listLinks() })
  }

  addTopic(getNeighbours: GetNeighbours, closed: AbortSignal): void {
    this.#openTopics.add(getNeighbours)
    closed.addEventListener('abort', () => this.#openTopics.delete(getNeighbours))
  }

  #listLinks() {
    const links = getLinks(this.#host)
    const neighbours = [...this.#openTopics].flatMap((getNeighbours) => getNeighbours())

    return neighbours
      .map((neighbour) => links.find(neighbour))
      .filter((link) => link !== undefined)
      .filter(({ isReachable }) => isReachable)
      .map(({ endpoint, isDirectOpen, roundTripMs }) => ({
        peer: endpoint.id,
        direct: isDirectOpen,
        roundTripMs,
      }))
  }
}

const getLinkReports = oncePer((host: FeatureHost) => new TopicLinkReports(host))

/** Includes a topic's links in the client's reports until the topic closes. */
export function reportLinks(
  host: FeatureHost,
  getNeighbours: GetNeighbours,
  closed: AbortSignal,
): void {
  getLinkReports(host).addTopic(getNeighbours, closed)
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
