// Holds received frames that we cannot decrypt yet, because we lack their key, and asks other
// members for those keys. machine.ts removes a frame when its key arrives or its wait ends.
//
// A frame is reliable, unreliable, or carries its sender's presence. We hold at most one of each
// kind per sender. The client queues that sender's further reliable and presence frames behind it.
//
// Any member can name a key that does not exist. So each sender causes one fetch at a time and only
// a few per minute, and after one has failed we ask nobody but that sender.
//
// A *fetch* is one attempt to obtain a key from other members (fetch.ts). Waits are measured in
// *patiences*. A patience is one second, or longer on an overloaded device.

import { NEVER } from '../../base/units.ts'
import { Fetch } from './fetch.ts'
import { FETCH_PATIENCES, FETCH_RATE, FRAME_FETCH_PATIENCES, FRAME_FETCHES_MAX } from './limits.ts'
import type { MemberEntry, MemberTable } from './members.ts'
import { isAfter } from './position.ts'
import type { FrameKind, LogPosition } from './types.ts'

/** A frame with a valid signature. */
export interface WaitingFrame {
  /** The number by which the host identifies the frame. */
  readonly token: number
  /** The hash that identifies the sender in the `MemberTable`. */
  readonly sender: string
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
  arrivedAtMs: number
  /** When `add` got the first frame. It may have waited in the client's queue before that. */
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

    const missing = this.#missingKeys.get(keyId) ?? { frames: [], arrivedAtMs, addedAtMs: nowMs }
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
  takeExpired(patienceMs: number, nowMs: number): WaitingFrame[] {
    const expired: WaitingFrame[] = []

    for (const [keyId, missing] of this.#missingKeys) {
      if (expiresAtMs(missing, patienceMs) <= nowMs) {
        expired.push(...missing.frames)
        this.#missingKeys.delete(keyId)
      }
    }

    return expired
  }

  /** Begins all waits again, because nobody could answer while our socket was lost. */
  restart(nowMs: number): void {
    for (const missing of this.#missingKeys.values()) {
      missing.arrivedAtMs = nowMs
      missing.fetch = undefined
    }
  }

  /** Starts as many fetches as the limits allow, for the keys that have waited longest. */
  startFetches(patienceMs: number, nowMs: number): void {
    const { fetches } = this
    const busySenders = new Set(fetches.map(({ options }) => options.source))

    // Older fetches do not count, so that keys which nobody has cannot hold up the others.
    const recentSinceMs = nowMs - FRAME_FETCH_PATIENCES * patienceMs
    let recentFetches = fetches.filter(({ startedAtMs }) => startedAtMs > recentSinceMs).length

    for (const missing of this.#missingKeys.values()) {
      if (recentFetches >= FRAME_FETCHES_MAX) {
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

  /** A key whose fetch could not start yet is considered again after one patience. */
  wakeAtMs(patienceMs: number, nowMs: number): number {
    let wakeAtMs = NEVER
    for (const missing of this.#missingKeys.values()) {
      const retryAtMs = missing.fetch === undefined ? nowMs + patienceMs : NEVER
      wakeAtMs = Math.min(wakeAtMs, retryAtMs, expiresAtMs(missing, patienceMs))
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
      const member = this.#members.known(sender)
      if (member === undefined || busySenders.has(sender)) {
        continue
      }

      if (!member.limits.charge(FETCH_RATE, nowMs)) {
        continue
      }

      // If the sender has named an unavailable key before, we ask nobody else for this one.
      const mayAskOthers = member.unavailableKeyId === undefined

      // Selects whom to ask besides the sender. A member that joined after the frame was sent can
      // have its key only if it is a presence key, because newcomers get no other old keys.
      const mayHold = ({ joinedAt }: MemberEntry) => {
        const hasJoinedSince = isAfter(joinedAt, seen)
        return mayAskOthers && (frameKind === 'presence' || !hasJoinedSince)
      }

      return new Fetch({ wanted: keyId, source: sender, mayHold, madeAt: seen }, nowMs)
    }

    return undefined
  }
}

/**
 * Frames wait for as long as one fetch can take, counted from their arrival. A frame that has spent
 * that time in its sender's queue still gets a short wait, so that its key can be fetched.
 */
function expiresAtMs({ arrivedAtMs, addedAtMs }: MissingKey, patienceMs: number): number {
  return Math.max(
    arrivedAtMs + FETCH_PATIENCES * patienceMs,
    addedAtMs + FRAME_FETCH_PATIENCES * patienceMs,
  )
}
