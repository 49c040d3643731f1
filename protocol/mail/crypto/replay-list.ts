// Keeps the first message of a session from being replayed.
//
// Such a message normally uses up one of our one-time prekeys, so it can be decrypted only once.
// If none was left, it is encrypted to the signed prekey, which all senders share. We then list the
// session until that key is erased. The list is stored together with the prekeys.

import { equalBytes } from '../../core/base/bytes.ts'
import { MAIL_REPLAY_LIST_MAX, MAIL_REPLAY_LIST_PER_SENDER_MAX } from '../limits.ts'
import {
  closePrekey,
  isClosed,
  type Prekeys,
  SENDER_PREFIX_BYTES,
  SESSION_PREFIX_BYTES,
  type SignedPrekey,
} from './stored-prekeys.ts'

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

/** True if we cannot list another session for this key, and so would not notice its replay. */
export function needsOneTimePrekey(prekeys: Prekeys, signedPrekey: SignedPrekey): boolean {
  return isClosed(signedPrekey) || isReplayListFull(prekeys)
}

/** While this is true, a new session needs a one-time prekey. Call `rotatePrekeys` to end that. */
export function isReplayListFull({ replayList }: Prekeys): boolean {
  return replayList.length >= MAIL_REPLAY_LIST_MAX
}

/**
 * Empties part of a full replay list, with which strangers could otherwise lock out new senders. We
 * *close* the signed prekey with the most entries: it starts no more sessions without a one-time
 * prekey, so we need its entries no longer. We must not erase it, because a flood would then
 * destroy all other first messages that are on their way.
 */
export function makeRoomInReplayList(prekeys: Prekeys): Prekeys {
  if (!isReplayListFull(prekeys)) {
    return prekeys
  }

  // An entry does not name its signed prekey, but has the same `eraseHour`, so we count by hour. If
  // several prekeys share the busiest hour, or several hours tie, we close all of those prekeys.
  const entryCounts = new Map<number, number>()
  for (const { eraseHour } of prekeys.replayList) {
    entryCounts.set(eraseHour, (entryCounts.get(eraseHour) ?? 0) + 1)
  }

  const highestCount = Math.max(...entryCounts.values())
  const isFlooded = ({ eraseHour }: { readonly eraseHour: number }) =>
    entryCounts.get(eraseHour) === highestCount

  return {
    ...prekeys,
    signed: prekeys.signed.map((prekey) => (isFlooded(prekey) ? closePrekey(prekey) : prekey)),
    replayList: prekeys.replayList.filter((entry) => !isFlooded(entry)),
  }
}
