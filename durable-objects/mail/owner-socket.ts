// The WebSocket over which a mailbox's owner receives envelopes and acknowledges them. A mailbox
// has at most one. This file greets the owner, decodes its frames, and limits their rate.

import { fromBase64url } from '../../protocol/core/base/formats/encoding.ts'
import type { Rate } from '../../protocol/core/base/token-bucket.ts'
import { fromStoredPayer, type Payer } from '../../protocol/core/edge/allowance/payer.ts'
import { packMessages } from '../../protocol/core/wire/batch.ts'
import { FRAME, WIRE_VERSION } from '../../protocol/core/wire/frame-registry.ts'
import { encode } from '../../protocol/core/wire/frames.ts'
import { readHead } from '../../protocol/mail/crypto/prekey-publication.ts'
import {
  ANNOUNCEMENTS_HEADER,
  encodeMail,
  HELLO_HEADER,
  type HelloFrame,
  tryDecodeHello,
  tryDecodeMail,
} from '../../protocol/mail/frames.ts'
import { MAILBOX_FRAME_BYTES_MAX } from '../../protocol/mail/mailbox/limits.ts'
import {
  KEEP_ALIVE_MS,
  TOKEN_COST,
  TOKENS_BURST,
  TOKENS_PER_SECOND,
} from '../../protocol/rooms/server/limits.ts'
import { renewedPassFrame } from '../core/pass-renewal.ts'
import { LeasedSockets } from '../core/sockets/leased-sockets.ts'
import type { Upgrade } from '../core/sockets/upgrade.ts'
import type { MailboxContext } from './context.ts'

/**
 * The rate limit for the owner's frames, which is the same as in a room. It does not apply to
 * acknowledgements that delete an envelope. A socket that exceeds the limit is closed with
 * `flooding`.
 */
const OWNER_RATE: Rate = { perSecond: TOKENS_PER_SECOND, burst: TOKENS_BURST }

type OwnerRequest =
  | { readonly kind: 'ack'; readonly ids: readonly Uint8Array[] }
  /** The owner wants a new pass. */
  | { readonly kind: 'renewPass' }
  | { readonly kind: 'invalid'; readonly code: 'too-large' | 'malformed' | 'unexpected' }

/** The attachment of the owner's socket. */
export interface OwnerState {
  /** The machine's state for this socket. It is passed back to the machine after hibernation. */
  state: Uint8Array
}

/** Increment this when the format of `OwnerState` changes. */
const ATTACHMENT_VERSION = 1

interface OwnerEvents {
  /** Returns how many envelopes were deleted, or undefined if storage failed. */
  onAcknowledged(ids: readonly Uint8Array[]): number | undefined
  onLeft(payer: Payer): void
}

export class OwnerSocket {
  readonly sockets: LeasedSockets<OwnerState>
  readonly #mailbox: MailboxContext
  readonly #events: OwnerEvents

  constructor(mailbox: MailboxContext, events: OwnerEvents) {
    this.#mailbox = mailbox
    this.#events = events
    this.sockets = new LeasedSockets(mailbox.ctx, mailbox.env, {
      binding: 'MAILBOXES',
      version: ATTACHMENT_VERSION,
      silenceMs: 3 * KEEP_ALIVE_MS,
      onClose: (socket) => {
        // After hibernation, an old socket's close event can arrive when the owner has reconnected.
        if (!this.isConnected) {
          events.onLeft(fromStoredPayer(this.sockets.tagsOf(socket)))
        }
      },
    })
  }

  get isConnected(): boolean {
    return this.sockets.all.size > 0
  }

  /** A silent socket counts as offline. When a phone freezes a page, its socket stops pinging. */
  get isOffline(): boolean {
    const [socket] = this.sockets.all.keys()
    const isReachable = socket !== undefined && this.sockets.hasAccess(socket)
    return !isReachable || this.sockets.isSilent(socket, Date.now())
  }

  /** Accepts the owner's socket. The machine fills in its state later. */
  open(upgrade: Upgrade): void {
    // With only one socket, its lease needs no unique id.
    this.sockets.add(upgrade, { state: new Uint8Array() }, { leaseId: 'owner' })
  }

  /** Tells a new socket how many envelopes are `stored`, and which prekeys the mailbox has. */
  greet(upgrade: Upgrade, stored: number): void {
    const { ownerStore } = this.#mailbox
    const ready = encodeMail({
      kind: 'ready',
      version: WIRE_VERSION,
      keepAliveMs: KEEP_ALIVE_MS,
      stored,
      oneTimeLeft: ownerStore.oneTimeLeft,
    })
    const frames: Uint8Array[] = [ready]

    const signedPart = ownerStore.newestHead()
    const publicKey = signedPart && readHead(signedPart)?.publicKey
    if (publicKey !== undefined) {
      frames.push(encodeMail({ kind: 'signedPrekey', publicKey }))
    }

    this.send([...frames, ...readAnnouncements(upgrade)])
  }

  close(reason: 'device-removed' | 'identity-replaced' | 'superseded' | 'quota'): void {
    for (const socket of this.sockets.all.keys()) {
      this.sockets.close(socket, reason)
    }
  }

  /** No backpressure is needed here, because the flow control window bounds the unread bytes. */
  send(frames: readonly Uint8Array[]): void {
    for (const message of packMessages(frames)) {
      for (const socket of this.sockets.all.keys()) {
        this.sockets.send(socket, message)
      }
    }
  }

  receive(socket: WebSocket, message: ArrayBuffer | string): void {
    const isStillOpen = this.sockets.getState(socket) !== undefined
    if (!isStillOpen) {
      return
    }

    this.sockets.bans.noteActive(socket)

    const bytes = typeof message === 'string' ? new Uint8Array() : new Uint8Array(message)
    const request = readOwnerRequest(bytes)

    switch (request.kind) {
      case 'ack':
        this.#acknowledge(socket, request.ids)
        break

      case 'renewPass':
        if (this.#spendOrClose(socket, TOKEN_COST.pass)) {
          this.#mailbox.ctx.waitUntil(this.#renewPass(socket))
        }
        break

      case 'invalid':
        if (this.#spendOrClose(socket, TOKEN_COST.message)) {
          const { code } = request
          const refusedType = bytes[0] ?? 0

          // A frame that we cannot decode may come from a page that is newer than this edge.
          if (code !== 'malformed') {
            this.sockets.bans.noteDropped(socket, code)
          }

          this.sockets.send(socket, encode({ kind: 'refusal', code, refusedType, retryAfterMs: 0 }))
        }
    }
  }

  #acknowledge(socket: WebSocket, ids: readonly Uint8Array[]): void {
    const deletedCount = this.#events.onAcknowledged(ids)

    // The limits on senders already bound how often an acknowledgement can delete something. One
    // that deletes nothing could be repeated endlessly, even if failing storage is the reason.
    const hasDeleted = deletedCount !== undefined && deletedCount > 0
    if (!hasDeleted) {
      this.#spendOrClose(socket, TOKEN_COST.message)
    }
  }

  /** Applies the rate limit. Returns false if the socket has exceeded it, and is now closed. */
  #spendOrClose(socket: WebSocket, tokens: number): boolean {
    if (this.sockets.spend(socket, OWNER_RATE, tokens)) {
      return true
    }

    this.sockets.bans.noteDropped(socket, 'flooding')
    this.sockets.close(socket, 'flooding')
    return false
  }

  async #renewPass(socket: WebSocket): Promise<void> {
    const { env, name } = this.#mailbox
    const frame = name && (await renewedPassFrame(env, this.sockets, name.ownerId))
    if (frame !== undefined) {
      this.sockets.send(socket, frame)
    }
  }
}

/** The hello says how much mail may be in flight, and where the owner has left off. */
export function readHello({ headers }: Upgrade): HelloFrame | undefined {
  return tryDecodeHello(headers.get(HELLO_HEADER) ?? '')
}

/**
 * Returns the frames about devices that were replaced while the owner was offline. The Worker adds
 * them to the request as a comma-separated list in base64url.
 */
function readAnnouncements(upgrade: Upgrade): Uint8Array[] {
  const header = upgrade.headers.get(ANNOUNCEMENTS_HEADER) ?? ''
  const encodedFrames = header.split(',').filter((text) => text !== '')

  return encodedFrames.map((text) => fromBase64url(text)).filter((frame) => frame !== undefined)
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
