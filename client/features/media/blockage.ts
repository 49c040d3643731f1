// Notices a *blockage*, which is a call that has had no network path for too long, and works out
// why.

import type { CallBlockedReason } from './api.ts'

/** A browser without ICE candidates never reports a failure, so we need a timeout of our own. */
export const CONNECT_MS_MAX = 10_000

const HINTS: Readonly<Record<CallBlockedReason, string>> = {
  'no-answer': 'The peer has not answered. It has no WebRTC, or has not called `openCall()`.',
  'no-turn': 'No direct path to the peer, and calls do not use the relay. Set up a TURN server.',
  'no-credentials': 'The edge has not issued credentials for TURN. Run `npx waypost doctor`.',
  'turn-unreachable':
    'The TURN server is down, is blocked by this network, or refuses the credentials.',
  'no-path': "TURN works from here, so the peer's network may block it.",
}

export interface Blockage {
  readonly reason: CallBlockedReason
  readonly hint: string
  /** Resolves when the call connects or ends. */
  readonly cleared: Promise<void>
}

type Connection = Pick<
  RTCPeerConnection,
  'getConfiguration' | 'localDescription' | 'remoteDescription'
>

/** `expectsTurn` is true if this client gets its TURN servers from the edge. */
export function diagnoseBlockage(connection: Connection, expectsTurn: boolean): CallBlockedReason {
  if (connection.remoteDescription === null) {
    return 'no-answer'
  }

  const urls = connection.getConfiguration().iceServers?.flatMap(({ urls }) => urls) ?? []
  if (!urls.some((url) => url.startsWith('turn'))) {
    return expectsTurn ? 'no-credentials' : 'no-turn'
  }

  // A candidate of the type `relay` shows that our TURN server has answered us.
  const hasRelayedAddress = connection.localDescription?.sdp.includes(' typ relay')
  return hasRelayedAddress ? 'no-path' : 'turn-unreachable'
}

export class BlockageWatch {
  readonly #findReason: () => CallBlockedReason
  readonly #onBlocked: (blockage: Blockage) => void
  readonly #onStillBlocked: () => void
  #timer: ReturnType<typeof setInterval> | undefined
  #current: Blockage | undefined
  #resolveCleared: (() => void) | undefined

  constructor(
    findReason: () => CallBlockedReason,
    onBlocked: (blockage: Blockage) => void,
    onStillBlocked: () => void,
  ) {
    this.#findReason = findReason
    this.#onBlocked = onBlocked
    this.#onStillBlocked = onStillBlocked
  }

  get current(): Blockage | undefined {
    return this.#current
  }

  /**
   * Starts a repeating timeout, which calls `onBlocked` the first time and `onStillBlocked` from
   * then on. Further calls do nothing until `clear`, so an outage is reported once.
   */
  start(): void {
    this.#timer ??= setInterval(() => {
      if (this.#current !== undefined) {
        this.#onStillBlocked()
        return
      }

      const reason = this.#findReason()
      const { promise, resolve } = Promise.withResolvers<void>()
      this.#current = { reason, hint: HINTS[reason], cleared: promise }
      this.#resolveCleared = resolve

      this.#onBlocked(this.#current)
    }, CONNECT_MS_MAX)
  }

  clear(): void {
    clearInterval(this.#timer)
    this.#timer = undefined
    this.#current = undefined
    this.#resolveCleared?.()
  }
}
