// Keeps the received frames that we cannot decrypt yet, and starts a *fetch* for each missing key:
// an attempt to obtain it from other members (fetch.ts). decrypt-requests.ts adds the frames, and
// removes them when their key arrives.
//
// Few frames wait here. The caller decrypts a sender's reliable frames one at a time, and likewise
// its presence updates, so the rest wait in its own queues.
//
// Any member can name a key that does not exist, so each sender may cause only one fetch at a time,
// and only a few per minute. All waits are multiplied by `slowdown`, which exceeds 1 on an
// overloaded device.

import { NEVER } from '../../base/units.ts'
import { Fetch } from './fetch.ts'
import { FETCH_RATE_PER_SENDER, FETCH_TIMEOUT_MS, RESPONSE_TIME_MS } from './limits.ts'
import type { MemberEntry, MemberTable } from './members.ts'
import { isAfter } from './position.ts'
import type { FrameKind, LogPosition, MemberHash } from './types.ts'

/** The most fetches that run at once, not counting those that are older than `RECENT_FETCH_MS`. */
const RECENT_FETCHES_MAX = 2
const RECENT_FETCH_MS = 4_000

/** A frame gets at least this long here, even if it has used up its time in the caller's queue. */
const FRAME_WAIT_MIN_MS = 4_000

/** A frame with a valid signature. */
export interface WaitingFrame {
  /** The id by which the caller knows the frame. */
  readonly token: number
  readonly sender: MemberHash
  readonly frameKind: FrameKind
  readonly keyId: string
  /** How far the sender had read the room's log of joins and key changes when it sent the frame. */
  readonly seen: LogPosition
  readonly arrivedAtMs: number
}

/** A key that we lack, with the frames that wait for it. */
interface MissingKey {
  frames: WaitingFrame[]
  /** When the first of these frames arrived, or when we last reconnected. */
  timeoutStartMs: number
  /** When `add` got the first frame, which may be long after it arrived. */
  readonly addedAtMs: number
  fetch?: Fetch | undefined
}

export class WaitingFrames {
  readonly #members: MemberTable
  /** By key id, oldest first. */
  readonly #missingKeys = new Map<string, MissingKey>()

  constructor(members: MemberTable) {
    this.#members = members
  }

  get fetches(): Fetch[] {
    return [...this.#missingKeys.values()].flatMap(({ fetch }) => fetch ?? [])
  }

  add(frame: WaitingFrame, nowMs: number): void {
    const { keyId, arrivedAtMs, sender, frameKind } = frame

    // Unreliable frames may be lost. We keep one per sender, only so that its key is fetched.
    if (frameKind === 'unreliable' && this.#hasUnreliableFrom(sender)) {
      return
    }

    const missing = this.#missingKeys.get(keyId) ?? {
      frames: [],
      timeoutStartMs: arrivedAtMs,
      addedAtMs: nowMs,
    }
    missing.frames.push(frame)
    this.#missingKeys.set(keyId, missing)
  }

  #hasUnreliableFrom(sender: string): boolean {
    return [...this.#missingKeys.values()].some(({ frames }) =>
      frames.some((frame) => frame.sender === sender && frame.frameKind === 'unreliable'),
    )
  }

  /** Removes and returns the frames for which `shouldRemove` returns true. */
  removeWhere(shouldRemove: (frame: WaitingFrame) => boolean): WaitingFrame[] {
    const removed: WaitingFrame[] = []

    for (const [keyId, missing] of this.#missingKeys) {
      const remaining: WaitingFrame[] = []
      for (const frame of missing.frames) {
        if (shouldRemove(frame)) {
          removed.push(frame)
        } else {
          remaining.push(frame)
        }
      }

      missing.frames = remaining

      if (remaining.length === 0) {
        this.#missingKeys.delete(keyId)
      }
    }

    return removed
  }

  /** Removes and returns the frames that have waited too long. */
  takeExpired(slowdown: number, nowMs: number): WaitingFrame[] {
    const expired: WaitingFrame[] = []

    for (const [keyId, missing] of this.#missingKeys) {
      if (expiresAtMs(missing, slowdown) <= nowMs) {
        expired.push(...missing.frames)
        this.#missingKeys.delete(keyId)
      }
    }

    return expired
  }

  /** Restarts all timeouts and fetches, because nobody could answer while our socket was lost. */
  restart(nowMs: number): void {
    for (const missing of this.#missingKeys.values()) {
      missing.timeoutStartMs = nowMs
      missing.fetch = undefined
    }
  }

  /** Starts as many fetches as the limits allow, for the keys that have waited longest. */
  startFetches(slowdown: number, nowMs: number): void {
    const { fetches } = this
    const busySenders = new Set(fetches.map(({ options }) => options.source))

    // Older fetches do not count, so that keys which nobody has cannot hold up the others.
    const recentSinceMs = nowMs - RECENT_FETCH_MS * slowdown
    let recentFetches = fetches.filter(({ startedAtMs }) => startedAtMs > recentSinceMs).length

    for (const missing of this.#missingKeys.values()) {
      if (recentFetches >= RECENT_FETCHES_MAX) {
        return
      }

      if (missing.fetch !== undefined) {
        continue
      }

      missing.fetch = this.#startFetch(missing.frames, busySenders, nowMs)
      if (missing.fetch !== undefined) {
        busySenders.add(missing.fetch.options.source)
        recentFetches += 1
      }
    }
  }

  /** A key whose fetch could not start yet is considered again a little later. */
  wakeAtMs(slowdown: number, nowMs: number): number {
    let wakeAtMs = NEVER
    for (const missing of this.#missingKeys.values()) {
      const retryAtMs = missing.fetch === undefined ? nowMs + RESPONSE_TIME_MS * slowdown : NEVER
      wakeAtMs = Math.min(wakeAtMs, retryAtMs, expiresAtMs(missing, slowdown))
    }

    return wakeAtMs
  }

  /** Starts a fetch on behalf of the first sender that is within its limits, if there is one. */
  #startFetch(
    frames: readonly WaitingFrame[],
    busySenders: ReadonlySet<string | undefined>,
    nowMs: number,
  ): Fetch | undefined {
    for (const { sender, keyId, frameKind, seen } of frames) {
      const member = this.#members.find(sender)
      if (member === undefined || busySenders.has(sender)) {
        continue
      }

      if (!member.limits.tryTake(FETCH_RATE_PER_SENDER, nowMs)) {
        continue
      }

      // If an earlier key of this sender never came (decrypt-requests.ts), we ask only the sender.
      const mayAskOthers = member.unavailableKeyId === undefined

      // A member that joined after the frame was sent can have its key only if it is a presence
      // key, because newcomers get no other old keys.
      const shouldAsk = ({ joinedAt }: MemberEntry) => {
        const hasJoinedSince = isAfter(joinedAt, seen)
        return mayAskOthers && (frameKind === 'presence' || !hasJoinedSince)
      }

      return new Fetch({ wanted: keyId, source: sender, shouldAsk, position: seen }, nowMs)
    }

    return undefined
  }
}

/** Frames wait for as long as one fetch can take. */
function expiresAtMs({ timeoutStartMs, addedAtMs }: MissingKey, slowdown: number): number {
  return Math.max(
    timeoutStartMs + FETCH_TIMEOUT_MS * slowdown,
    addedAtMs + FRAME_WAIT_MIN_MS * slowdown,
  )
}
