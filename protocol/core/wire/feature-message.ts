// A message from a feature to the same feature on another peer. It carries the feature's name, so the core needs no
// registry of features.

import { concat, utf8 } from '../base/bytes.ts'
import { SERVICE_FEATURE } from './frame-registry.ts'

const NAME_AT = 2

export interface FeatureMessage {
  readonly feature: string
  readonly bytes: Uint8Array
}

export function encodeFeatureMessage({ feature, bytes }: FeatureMessage): Uint8Array {
  const name = utf8(feature)
  return concat([Uint8Array.of(SERVICE_FEATURE, name.length), name, bytes])
}

/** Returns undefined if this is not a feature message. The returned bytes are a view of the input. */
export function tryDecodeFeatureMessage(message: Uint8Array): FeatureMessage | undefined {
  const [type, nameLength = 0] = message
  const bytesAt = NAME_AT + nameLength
  if (type !== SERVICE_FEATURE || message.length < bytesAt) return undefined
  const feature = new TextDecoder().decode(message.subarray(NAME_AT, bytesAt))
  return { feature, bytes: message.subarray(bytesAt) }
}
