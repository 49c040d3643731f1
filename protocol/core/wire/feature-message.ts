// A message from a feature to the same feature on another peer. It carries the feature's name, so
// the core needs no registry of features.

import * as t from '../base/formats/codec.ts'
import { SERVICE_FEATURE } from './frame-registry.ts'

const MESSAGE = t.prefixed(
  SERVICE_FEATURE,
  t.record({ feature: t.sized(t.text, t.u8), bytes: t.rest }),
)

/** The type of the message, and the length of the feature's name. */
const HEADER_BYTES = 2

export type FeatureMessage = t.Infer<typeof MESSAGE>

export function encodeFeatureMessage(message: FeatureMessage): Uint8Array {
  const expectedBytes = HEADER_BYTES + message.feature.length + message.bytes.length
  return t.encode(MESSAGE, message, expectedBytes)
}

/**
 * Returns undefined if this is not a feature message. The returned bytes are a view of the input.
 */
export function tryDecodeFeatureMessage(message: Uint8Array): FeatureMessage | undefined {
  // Other messages are common here, and checking their type first avoids the cost of an exception.
  return message[0] === SERVICE_FEATURE ? t.tryDecode(MESSAGE, message) : undefined
}
