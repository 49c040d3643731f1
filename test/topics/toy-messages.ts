// Creates publisher keys and messages that have the real format but no cryptography. The last byte
// of a signature says whether the message is forged.

import { concat, Writer } from '../../protocol/core/base/bytes.ts'
import { SIZES } from '../../protocol/core/crypto/suite.ts'
import { peerIdText } from '../../protocol/core/identity/peer-id.ts'
import { PUBLISHER_KEY_LIFETIME_MS } from '../../protocol/topics/limits.ts'
import {
  type MessageFlags,
  messageHeader,
  PUBLISHER_KEY_BYTES,
  type PublisherKey,
  parseMessage,
  parsePublisherKey,
  type TopicMessage,
} from '../../protocol/topics/message.ts'

export interface ToyOptions extends Partial<MessageFlags> {
  readonly bodyBytes?: number
  readonly isForged?: boolean
  readonly previousId?: string | undefined
  readonly originalId?: string
}

const idBytes = (number: number) => concat([new Writer().u32(number).done(), new Uint8Array(28)])

export const toyPeer = (number: number): string => peerIdText(idBytes(number))

export function toyPublisherKey(number: number, nowMs: number): PublisherKey {
  const bytes = new Uint8Array(PUBLISHER_KEY_BYTES)
  new Writer(bytes)
    .u64(number)
    .bytes(idBytes(number))
    .u64(nowMs + PUBLISHER_KEY_LIFETIME_MS)

  return parsePublisherKey(bytes)
}

export function toyMessage(
  { session }: PublisherKey,
  timeMs: number,
  options: ToyOptions = {},
): TopicMessage {
  const { bodyBytes = 100, isForged = false, priority = 'normal', isReliable = true } = options
  const header = messageHeader(
    session,
    timeMs,
    { priority, isReliable, isCompressed: false },
    options.previousId,
    options.originalId,
  )

  return parseMessage(
    concat([
      header,
      new Uint8Array(bodyBytes + SIZES.compactSignature - 1),
      Uint8Array.of(Number(isForged)),
    ]),
  )
}

export const isForged = (message: TopicMessage | undefined): boolean => message?.bytes.at(-1) === 1
