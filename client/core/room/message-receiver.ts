// Puts the messages that a room receives in order, whichever way they have come. A message arrives
// over the link to its sender, or in a *frame* that the edge passes to everyone and that
// sealed-frames.ts has decrypted.
//
// Either way, it takes three steps. The sender's presence, if the message has it, is reported at
// once. The room then holds the rest until it has emitted the sender's `join` event. Finally, the
// *inbox* (protocol/core/room/delivery/inbox.ts) holds it until all earlier messages are delivered.

import type { PresenceUpdate } from '../../../protocol/core/channels/messages.ts'
import type {
  InboxEffect,
  InboxInput,
  RoomInbox,
} from '../../../protocol/core/room/delivery/inbox.ts'
import { decodeLogged } from '../../../protocol/core/room/delivery/logged-message.ts'
import {
  isLossReport,
  isStream,
  type LoggedMessage,
} from '../../../protocol/core/room/delivery/messages.ts'
import type { FrameContent, FrameLabel } from '../../../protocol/core/room/key/types.ts'
import type { Rejection } from '../../../protocol/core/wire/frame-registry.ts'
import type { Endpoint } from '../base/endpoint.ts'
import { MachineRunner } from '../base/machine-runner.ts'
import { fitsRoomPresence } from '../base/presence.ts'
import {
  type Arrival,
  type ReceivedMessage,
  readMessage,
  reject,
  tryDecodeCbor,
} from '../channels/messages.ts'
import { UNACKNOWLEDGED } from '../link/handling.ts'
import type { ClientServices } from './client-services.ts'
import { endpointKey, fromEndpointKey } from './endpoint-key.ts'

export type VersionedPresence = Pick<PresenceUpdate, 'version' | 'presence'>

export interface ReceivingRoom {
  readonly name: string
  /** Holds the item until its sender is a member, and then lets it proceed or refuses it. */
  admit(arrival: Arrival): void
  onPresence(from: Endpoint, update: VersionedPresence, source: 'link' | 'edge'): void
  /** Receives a message once all earlier ones from its sender have been delivered or skipped. */
  deliver(message: ReceivedMessage): void
  /** Messages from this member were lost. */
  reportMissed(connectionId: string): void
  /** Messages were lost, and we do not know whose. */
  reportGap(): void
}

export class MessageReceiver {
  readonly #room: ReceivingRoom
  readonly #client: ClientServices
  readonly #inbox: MachineRunner<InboxInput<ReceivedMessage>, InboxEffect<ReceivedMessage>>

  constructor(room: ReceivingRoom, client: ClientServices, inbox: RoomInbox<ReceivedMessage>) {
    this.#room = room
    this.#client = client
    this.#inbox = new MachineRunner(inbox, (effect) => this.#perform(effect))
  }

  setOnline(isOnline: boolean): void {
    this.#inbox.dispatch({ kind: 'online', isOnline })
  }

  /** Stops expecting messages from the member. */
  forget(member: Endpoint, { isBlocked }: { isBlocked: boolean }): void {
    this.#inbox.dispatch({ kind: 'removed', sender: endpointKey(member), isBlocked })
  }

  close(): void {
    this.#inbox.dispatch({ kind: 'close' })
    this.#inbox.stop()
  }

  // ---- over links -------------------------------------------------------------------------------

  receiveByLink(message: ReceivedMessage): void {
    const arrival: Arrival = {
      from: message.endpoint,
      bytes: message.size,
      followsJoin: true,
      proceed: () => this.#addLinkMessage(message),
      refuse: (reason) => reject(this.#client, message, reason),
    }

    const update = message.kind === 'presence' ? message : message.senderPresence
    if (update === undefined) {
      return this.#room.admit(arrival)
    }

    // Presence does not wait for its sender's `join` event, because that event waits for it.
    const proceed = () => {
      this.#receivePresence(message.endpoint, update, 'link')

      if (message.kind === 'presence') {
        message.handling.finish()
      } else {
        this.#room.admit(arrival)
      }
    }

    this.#room.admit({ ...arrival, followsJoin: false, proceed })
  }

  #addLinkMessage(message: ReceivedMessage): void {
    const { position, handling } = message

    // A message without a position, such as a reply, has no order to keep.
    if (position === undefined) {
      return this.#room.deliver(message)
    }

    // Only reliable messages may have a position. An unreliable one is not subject to the link's
    // flow control, so a peer could fill the inbox with any number of them.
    const isUnreliable = handling === UNACKNOWLEDGED
    if (isUnreliable) {
      return this.#client.dropped('malformed')
    }

    const sender = endpointKey(message.endpoint)
    this.#inbox.dispatch({ kind: 'linkMessage', sender, position, message })
  }

  /** The edge limits only the presence in its list of members, and not the one in a message. */
  #receivePresence(from: Endpoint, update: VersionedPresence, source: 'link' | 'edge'): void {
    if (fitsRoomPresence(update.presence)) {
      this.#room.onPresence(from, update, source)
    } else {
      this.#client.dropped('too-large')
    }
  }

  // ---- through the edge -------------------------------------------------------------------------

  receiveFrame(from: Endpoint, frame: FrameContent): void {
    switch (frame.kind) {
      case 'presence':
        return this.#receivePresenceFrame(from, frame)
      case 'unreliable':
        return this.#admitFrame(from, frame.plaintext.length, () =>
          this.#addUnreliable(from, frame),
        )
      case 'reliable':
        return this.#receiveLogged(from, frame)
    }
  }

  /**
   * Stops waiting for a frame that we cannot decrypt. It counts as a missed message only if
   * `isForUs`, which is false for frames that were sent before we joined.
   */
  skipUnreadable(from: Endpoint, { stream, counter: number }: FrameLabel, isForUs: boolean): void {
    const sender = endpointKey(from)

    this.#admitFrame(from, 0, () => {
      if (isStream(stream)) {
        this.#inbox.dispatch({ kind: 'unreadable', sender, stream, number, isForUs })
      }
    })
  }

  /** Called when we could not read a part of the log in which the edge orders reliable frames. */
  onLogGap(): void {
    this.#inbox.dispatch({ kind: 'logGap' })
    this.#room.reportGap()
  }

  #receivePresenceFrame(from: Endpoint, { counter, plaintext }: FrameContent): void {
    const [presence] = tryDecodeCbor(plaintext)
    if (typeof presence !== 'object' || presence === null) {
      return this.#client.dropped('malformed')
    }

    this.#receivePresence(from, { version: counter, presence }, 'edge')
  }

  #receiveLogged(from: Endpoint, frame: FrameContent): void {
    const logged = decodeLogged(frame.plaintext)
    if (logged === undefined) {
      return this.#client.dropped('malformed')
    }

    // A frame without data only tells the inbox to wait for the message to come over the link.
    const message = logged.data && this.#readChannelMessage(from, logged.data)
    if (message?.senderPresence !== undefined) {
      this.#receivePresence(from, message.senderPresence, 'edge')
    }

    this.#admitFrame(from, frame.plaintext.length, () =>
      this.#addLogged(from, frame, logged, message),
    )
  }

  #addLogged(
    from: Endpoint,
    { stream, counter: number, plaintext }: FrameContent,
    { previous, copiedTo }: LoggedMessage,
    message: ReceivedMessage | undefined,
  ): void {
    const followsLaterMessage = previous > number
    if (!isStream(stream) || followsLaterMessage) {
      return this.#client.dropped('malformed')
    }

    const position = { kind: 'roomWide', stream, number, isFirst: false } as const
    this.#inbox.dispatch({
      kind: 'frame',
      sender: endpointKey(from),
      stream,
      number,
      previous,
      copiedTo,
      isLost: isLossReport({ number, previous }),
      message: message && { ...message, position },
      bytes: plaintext.length,
    })
  }

  #addUnreliable(from: Endpoint, { counter, plaintext }: FrameContent): void {
    const message = this.#readChannelMessage(from, plaintext)
    if (message !== undefined) {
      this.#inbox.dispatch({ kind: 'unreliable', sender: endpointKey(from), counter, message })
    }
  }

  #readChannelMessage(from: Endpoint, bytes: Uint8Array): ReceivedMessage | undefined {
    const message = readMessage(from, bytes, 'relay', UNACKNOWLEDGED)
    if (message?.kind === 'message' && message.room === this.#room.name) {
      return message
    }

    this.#client.dropped('malformed')
    return undefined
  }

  /** Calls `proceed` after the sender's `join` event. Until then, the room holds `bytes` for it. */
  #admitFrame(from: Endpoint, bytes: number, proceed: () => void): void {
    const refuse = (reason: Rejection) => {
      reject(this.#client, { handling: UNACKNOWLEDGED }, reason)

      // We had no space to hold the frame. Its sender never learns that, so we report the loss to
      // our own application.
      if (reason === 'overloaded') {
        this.#room.reportGap()
      }
    }

    this.#room.admit({ from, bytes, followsJoin: true, isFrame: true, proceed, refuse })
  }

  // ---- the inbox's effects ----------------------------------------------------------------------

  #perform(effect: InboxEffect<ReceivedMessage>): void {
    switch (effect.kind) {
      case 'deliver':
        return this.#room.deliver(effect.message)
      case 'repeat':
        // We have had this message before, so we only acknowledge it.
        return effect.message.handling.finish()
      case 'overtaken':
        // We had stopped waiting for this message, and delivering it now would break the order.
        return reject(this.#client, effect.message, 'unwanted')
      case 'missed':
        return this.#room.reportMissed(fromEndpointKey(effect.sender).connectionId)
    }
  }
}
