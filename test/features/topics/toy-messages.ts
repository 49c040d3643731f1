// Creates certificates and messages that have the real format but no cryptography. The last byte of
// a signature says whether the message is forged.

import { concat, Writer } from '../../../protocol/core/base/formats/bytes.ts'
import { SIZES } from '../../../protocol/core/crypto/suite.ts'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { CERTIFICATE_LIFETIME_MS } from '../../../protocol/features/topics/limits.ts'
import {
  CERTIFICATE_BYTES,
  type Certificate,
  type MessageFlags,
  messageHeader,
  parseCertificate,
  parseMessage,
  type TopicMessage,
} from '../../../protocol/features/topics/message.ts'

export interface ToyOptions extends Partial<MessageFlags> {
  readonly bodyBytes?: number
  readonly isForged?: boolean
  readonly previousId?: string | undefined
  readonly originalId?: string
}

const idBytes = (number: number) => concat([new Writer().u32(number).done(), new Uint8Array(28)])

export const toyPeer = (number: number): string => peerIdText(idBytes(number))

export function toyCertificate(number: number, nowMs: number): Certificate {
  const bytes = new Uint8Array(CERTIFICATE_BYTES)
  new Writer(bytes)
    .u64(number)
    .bytes(idBytes(number))
    .u64(nowMs + CERTIFICATE_LIFETIME_MS)

  return parseCertificate(bytes)
}

export function toyMessage(
  certificate: Certificate,
  timeMs: number,
  options: ToyOptions = {},
): TopicMessage {
  const { bodyBytes = 100, isForged = false, priority = 'normal', isReliable = true } = options
  const header = messageHeader(
    certificate.id,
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
