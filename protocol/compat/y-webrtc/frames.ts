// Parses and builds the frames with which the edge stands in for a y-webrtc signaling server. The
// frames are JSON text. Clients subscribe and publish to topics, and a topic is the name of a room.

import { jsonFields } from '../../core/base/json.ts'
import {
  ECHOED_ID_LENGTH_MAX,
  SIGNALING_LIMITS,
  type SocketLimits,
} from '../../core/edge/compat/limits.ts'

export const Y_WEBRTC_LIMITS: SocketLimits = { ...SIGNALING_LIMITS, socketsMax: 10_000 }

const TOPICS_MAX = 100
const TOPICS_LENGTH_MAX = 4_000

/** Returns true if the topics are few and short enough to fit into a socket's attachment. */
export function areTopicsWithinLimits(topics: readonly string[]): boolean {
  return topics.length <= TOPICS_MAX && topics.join('').length <= TOPICS_LENGTH_MAX
}

export const Y_WEBRTC_PING = '{"type":"ping"}'
export const Y_WEBRTC_PONG = '{"type":"pong"}'

export type TopicFrame =
  | { readonly type: 'subscribe' | 'unsubscribe'; readonly topics: readonly string[] }
  | { readonly type: 'publish'; readonly topic: string; readonly dataJson: string }
  | { readonly type: 'ping' }

/** Returns undefined if the frame is malformed. */
export function parseTopicFrame(text: string): TopicFrame | undefined {
  try {
    const { type, topic, topics, data = null } = JSON.parse(text) as Record<string, unknown>
    if (type === 'ping') {
      return { type }
    }

    // `stringify` can throw on deeply nested data, so we encode the data here, inside the `try`
    // block.
    if (type === 'publish' && typeof topic === 'string') {
      // Receivers copy `from` into their replies, which a long one could push over the size limit.
      const senderJson = JSON.stringify(jsonFields(data).from ?? null)
      if (senderJson.length > ECHOED_ID_LENGTH_MAX) {
        return undefined
      }

      const dataJson = JSON.stringify(data)

      // A number such as 1e20 becomes longer when it is re-encoded, so a client could use such
      // numbers to evade the size limits.
      return dataJson.length > text.length ? undefined : { type, topic, dataJson }
    }

    if (type !== 'subscribe' && type !== 'unsubscribe') {
      return undefined
    }

    const areStrings = Array.isArray(topics) && topics.every((name) => typeof name === 'string')
    return areStrings ? { type, topics } : undefined
  } catch {
    return undefined
  }
}

export function publishFrame(topic: string, dataJson: string, clients: number): string {
  return `{"type":"publish","topic":${JSON.stringify(topic)},"data":${dataJson},"clients":${clients}}`
}
