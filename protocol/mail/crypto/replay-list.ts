// Keeps the first message of a session from being replayed.
//
// Such a message normally uses up one of our one-time prekeys, so it can be decrypted only once.
// If none was left, it is encrypted to the signed prekey, which all senders share. We then list the
// session until that key is erased. The list is stored together with the prekeys, and prekeys.ts
// makes room in it when it is full.

import { equalBytes } from '../../core/base/bytes.ts'
import { MAIL_REPLAY_LIST_PER_SENDER_MAX } from '../limits.ts'
import {
  type Prekeys,
  SENDER_PREFIX_BYTES,
  SESSION_PREFIX_BYTES,
  type SignedPrekey,
} from './prekeys.ts'

export function isInReplayList({ replayList }: Prekeys, sessionId: Uint8Array): boolean {
  const prefix = sessionId.subarray(0, SESSION_PREFIX_BYTES)
  return replayList.some(({ sessionPrefix }) => equalBytes(sessionPrefix, prefix))
}

/** Each sender may fill only a small share of the list, so that it cannot lock out the others. */
export function hasUsedReplayListShare({ replayList }: Prekeys, sender: Uint8Array): boolean {
  const prefix = sender.subarray(0, SENDER_PREFIX_BYTES)
  const fromSender = replayList.filter(({ senderPrefix }) => equalBytes(senderPrefix, prefix))

  return fromSender.length >= MAIL_REPLAY_LIST_PER_SENDER_MAX
}

export function addToReplayList(
  prekeys: Prekeys,
  signedPrekey: SignedPrekey,
  { sessionId, sender }: { readonly sessionId: Uint8Array; readonly sender: Uint8Array },
): Prekeys {
  const entry = {
    sessionPrefix: sessionId.slice(0, SESSION_PREFIX_BYTES),
    senderPrefix: sender.slice(0, SENDER_PREFIX_BYTES),
    eraseHour: signedPrekey.eraseHour,
  }

  return { ...prekeys, replayList: [...prekeys.replayList, entry] }
}
