// Parses and builds the frames with which the edge stands in for a y-webrtc signaling server. The
// frames are JSON text. Clients subscribe and publish to topics, and a topic is the name of a room.

import { jsonFields } from '../../../core/base/formats/parsing.ts'
import {
  ECHOED_ID_LENGTH_MAX,
  SIGNALING_LIMITS,
  type SocketLimits,
} from '../../../core/edge/compat/limits.ts'

export const Y_WEBRTC_LIMITS: SocketLimits = { ...SIGNALING_LIMITS, socketsMax: 10_000 }

const TOPICS_MAX = 100
const TOPICS_LENGTH_MAX = 4_000

/** Returns true if the topics are few and short enough to fit into a socket's attachment. */
export function areTopicsWithinLimits(topics: readonly string[]): boolean {
  return topics.length <= TOPICS_MAX && topics.join('').length <= TOPICS_LENGTH_MAX
}

export const Y_WEBRTC_PING = '{"type":"ping"}'
export const Y_WEBRTC_PONG = '{"type":"pong"}'

export type YWebrtcFrame =
  | { readonly type: 'subscribe' | 'unsubscribe'; readonly topics: readonly string[] }
  | { readonly type: 'publish'; readonly topic: string; readonly dataJson: string }
  | { readonly type: 'ping' }

/** Returns undefined if the frame is malformed. */
export function parseYWebrtcFrame(text: string): YWebrtcFrame | undefined {
  try {
    const { type, topic, topics, data = null } = JSON.parse(text) as Record<string, unknown>

    switch (type) {
      case 'ping':
        return { type }
      case 'publish':
        return toPublishFrame(topic, data, text.length)
      case 'subscribe':
      case 'unsubscribe':
        return isListOfStrings(topics) ? { type, topics } : undefined
      default:
        return undefined
    }
  } catch {
    // The text is not a JSON object, or its data is nested too deeply to be encoded again.
    return undefined
  }
}

function toPublishFrame(
  topic: unknown,
  data: unknown,
  frameLength: number,
): YWebrtcFrame | undefined {
  if (typeof topic !== 'string') {
    return undefined
  }

  // Receivers copy `from` into their replies, which a long one could push over the size limit.
  const senderJson = JSON.stringify(jsonFields(data).from ?? null)
  if (senderJson.length > ECHOED_ID_LENGTH_MAX) {
    return undefined
  }

  // A number such as 1e20 becomes longer when it is re-encoded, so a client could use such numbers
  // to evade the size limits.
  const dataJson = JSON.stringify(data)
  return dataJson.length > frameLength ? undefined : { type: 'publish', topic, dataJson }
}

function isListOfStrings(value: unknown): value is string[] {
  return Array.isArray(value) && value.every((item) => typeof item === 'string')
}

export function buildPublishFrame(topic: string, dataJson: string, clients: number): string {
  return `{"type":"publish","topic":${JSON.stringify(topic)},"data":${dataJson},"clients":${clients}}`
}
