// The WebSocket over which a mailbox's owner gets its envelopes and acknowledges them. A mailbox
// has at most one such socket.

import type { Rate } from '../../protocol/core/base/token-bucket.ts'
import {
  TOKEN_COST,
  TOKENS_BURST,
  TOKENS_PER_SECOND,
} from '../../protocol/core/room/server/limits.ts'
import { packMessages } from '../../protocol/core/wire/batch.ts'
import { FRAME } from '../../protocol/core/wire/frame-registry.ts'
import { encode } from '../../protocol/core/wire/frames.ts'
import { tryDecodeMail } from '../../protocol/mail/frames.ts'
import { MAILBOX_FRAME_BYTES_MAX } from '../../protocol/mail/mailbox/limits.ts'
import type { LeasedSockets } from '../core/sockets/leased-sockets.ts'
import type { Upgrade } from '../core/sockets/upgrade.ts'
import { sendTo } from '../core/sockets/websocket.ts'
import type { OwnerState } from './envelope-queue.ts'

/**
 * The rate limit for the owner's frames, which is the same as in a room. It does not apply to
 * acknowledgements that delete an envelope. A socket that exceeds the limit is closed with
 * `flooding`.
 */
const OWNER_RATE: Rate = { perSecond: TOKENS_PER_SECOND, burst: TOKENS_BURST }

type OwnerRequest =
  | { readonly kind: 'ack'; readonly ids: readonly Uint8Array[] }
  /** The owner wants a new *pass*, the credential that proves its peer id. */
  | { readonly kind: 'renewPass' }
  | { readonly kind: 'invalid'; readonly code: 'too-large' | 'malformed' | 'unexpected' }

interface OwnerSocketHooks {
  /** Returns how many envelopes were deleted, or undefined if storage failed. */
  deleteEnvelopes(ids: readonly Uint8Array[]): number | undefined
  /** Resolves to a frame with a new pass for the owner, if the mailbox has an owner. */
  makePassFrame(): Promise<Uint8Array | undefined>
}

export class OwnerSocket {
  readonly #ctx: DurableObjectState
  readonly #sockets: LeasedSockets<OwnerState>
  readonly #hooks: OwnerSocketHooks

  constructor(
    ctx: DurableObjectState,
    sockets: LeasedSockets<OwnerState>,
    hooks: OwnerSocketHooks,
  ) {
    this.#ctx = ctx
    this.#sockets = sockets
    this.#hooks = hooks
  }

  get isOpen(): boolean {
    return this.#sockets.all.size > 0
  }

  /** A silent socket counts as offline. When a phone freezes a page, its socket stops pinging. */
  get isOffline(): boolean {
    const [socket] = this.#sockets.all.keys()
    return socket === undefined || this.#sockets.isSilent(socket, Date.now())
  }

  /** Accepts the owner's socket. Close any earlier one first. */
  open(upgrade: Upgrade): void {
    // The envelope queue fills in the state. With only one socket, its lease needs no unique id.
    const emptyState = { state: new Uint8Array() }
    this.#sockets.add(upgrade, emptyState, { leaseId: 'owner' })
  }

  close(reason: 'device-removed' | 'identity-replaced' | 'superseded'): void {
    for (const socket of this.#sockets.all.keys()) {
      this.#sockets.close(socket, reason)
    }
  }

  /** No backpressure is needed here, because the flow control window bounds the unread bytes. */
  send(frames: readonly Uint8Array[]): void {
    this.#sockets.closeExpired()

    for (const message of packMessages(frames)) {
      for (const socket of this.#sockets.all.keys()) {
        sendTo(socket, message)
      }
    }
  }

  onMessage(socket: WebSocket, message: ArrayBuffer | string): void {
    this.#sockets.closeExpired()

    const isStillOpen = this.#sockets.getState(socket) !== undefined
    if (!isStillOpen) {
      return
    }

    this.#sockets.bans.noteActive(socket)

    const bytes = typeof message === 'string' ? new Uint8Array() : new Uint8Array(message)
    const request = readOwnerRequest(bytes)

    switch (request.kind) {
      case 'ack':
        this.#acknowledge(socket, request.ids)
        break

      case 'renewPass':
        if (this.#spendOrClose(socket, TOKEN_COST.pass)) {
          this.#ctx.waitUntil(this.#renewPass(socket))
        }
        break

      case 'invalid':
        if (this.#spendOrClose(socket, TOKEN_COST.message)) {
          const { code } = request
          const refusedType = bytes[0] ?? 0
          this.#sockets.bans.noteDropped(socket, code)
          sendTo(socket, encode({ kind: 'refusal', code, refusedType, retryAfterMs: 0 }))
        }
    }
  }

  #acknowledge(socket: WebSocket, ids: readonly Uint8Array[]): void {
    const deletedCount = this.#hooks.deleteEnvelopes(ids)

    // The limits on senders already bound how often an acknowledgement can delete something. One
    // that deletes nothing could be repeated endlessly, even if failing storage is the reason.
    const hasDeleted = deletedCount !== undefined && deletedCount > 0
    if (!hasDeleted) {
      this.#spendOrClose(socket, TOKEN_COST.message)
    }
  }

  /** Applies the rate limit. Returns false if the socket has exceeded it, and is now closed. */
  #spendOrClose(socket: WebSocket, tokens: number): boolean {
    if (this.#sockets.spend(socket, OWNER_RATE, tokens)) {
      return true
    }

    this.#sockets.bans.noteDropped(socket, 'flooding')
    this.#sockets.close(socket, 'flooding')
    return false
  }

  async #renewPass(socket: WebSocket): Promise<void> {
    // During a deployment, the Worker that admitted the owner may have had other settings, such as
    // another PASS_SECRET. We must not vouch for the owner under ours, so it gets no new pass.
    if (!this.#sockets.wereAdmittedUnderOwnSettings) {
      return
    }

    const frame = await this.#hooks.makePassFrame()
    if (frame !== undefined) {
      sendTo(socket, frame)
    }
  }
}

function readOwnerRequest(bytes: Uint8Array): OwnerRequest {
  if (bytes.length > MAILBOX_FRAME_BYTES_MAX) {
    return { kind: 'invalid', code: 'too-large' }
  }

  if (bytes.length === 1 && bytes[0] === FRAME.passWanted) {
    return { kind: 'renewPass' }
  }

  const frame = tryDecodeMail(bytes)
  if (frame === undefined) {
    return { kind: 'invalid', code: 'malformed' }
  }

  return frame.kind === 'ack' ? frame : { kind: 'invalid', code: 'unexpected' }
}
