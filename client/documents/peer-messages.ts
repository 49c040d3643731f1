// The messages with which two peers sync a document directly (peer-sync.ts). The *roster* is the
// document's signed list of members, and each change of its keys starts a new *epoch*.

import * as Y from 'yjs'
import { WireError } from '../../protocol/core/base/bytes.ts'
import { decodeCbor, encodeCbor } from '../../protocol/core/base/cbor.ts'
import { unlessThrown } from '../../protocol/core/base/unless-thrown.ts'

/** Says what the sender has, so that the receiver can send what is missing. */
export interface Greeting {
  /** A `hello` asks for the receiver's own greeting, as an `answer`. */
  kind: 'hello' | 'answer'
  /** The number of entries in the sender's roster. */
  version: number
  /** True if the sender is disconnected from the edge. */
  isOffline: boolean
  stateVector: Uint8Array
}

export interface SealedMessage {
  kind: 'update' | 'presence'
  epoch: number
  /** The roster entries that the receiver lacks. */
  roster: Uint8Array[]
  /** The update or the presence, encrypted with the keys of `epoch`. */
  sealed: Uint8Array
}

export type SyncMessage = Greeting | SealedMessage

export function isGreeting(message: SyncMessage): message is Greeting {
  return message.kind === 'hello' || message.kind === 'answer'
}

export function encodeSyncMessage(message: SyncMessage): Uint8Array {
  return encodeCbor([message], 'message')
}

/** Throws a WireError if the message is malformed. */
export function decodeSyncMessage(bytes: Uint8Array): SyncMessage {
  const message = decodeCbor(bytes)[0] as SyncMessage

  // The check itself throws if a field has a wrong type.
  if (!unlessThrown(() => isWellFormed(message))) {
    throw new WireError('bad-value')
  }

  return message
}

/** Returns false or throws if the message is malformed. */
function isWellFormed(message: SyncMessage): boolean {
  if (isGreeting(message)) {
    Y.decodeStateVector(message.stateVector)
    return Number.isInteger(message.version) && typeof message.isOffline === 'boolean'
  }

  const { kind, epoch, roster, sealed } = message
  const isBytes = (value: unknown) => value instanceof Uint8Array
  const isKnownKind = kind === 'update' || kind === 'presence'
  const hasValidRoster = Array.isArray(roster) && roster.every(isBytes)

  return isKnownKind && Number.isInteger(epoch) && isBytes(sealed) && hasValidRoster
}
