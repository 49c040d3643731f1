// The keys of the inbox's records, in memory and in storage. Each begins with the sender, so that
// one peer cannot disturb the records of another.

import type { PeerId } from '../../core/identity/peer-id.ts'
import type { HeldPart } from './types.ts'

/** Identifies a message by its number in one of its sender's sequences of messages. */
export interface MessagePosition {
  readonly sequenceId: string
  readonly number: number
}

export function sequenceKey(from: PeerId, sequenceId: string): string {
  return `${from}.${sequenceId}`
}

export function messageKey(from: PeerId, { sequenceId, number }: MessagePosition): string {
  return `${sequenceKey(from, sequenceId)}.${number}`
}

export function partKeyAt(from: PeerId, position: MessagePosition, index: number): string {
  return `${messageKey(from, position)}/${index}`
}

export function partKey({ from, part }: HeldPart): string {
  return partKeyAt(from, part.header, part.index)
}
