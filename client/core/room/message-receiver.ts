// Puts the messages that a room receives in order, whichever way they have come. A message arrives
// over the link to its sender, or in a *frame* that the edge passes to everyone and that
// sealed-frames.ts has decrypted.
//
// Either way, it takes three steps. The sender's presence, if the message has it, is reported
// first. The *gate* (message-gate.ts) then holds the rest until the sender's `join` event. Finally,
// the *inbox* (protocol/core/room/delivery/inbox.ts) holds it until its turn. For that, a sender
// numbers its messages, with a separate sequence of numbers for each priority.

import { tryDecodeCbor } from '../../../protocol/core/base/cbor.ts'
import type {
  InboxEffect,
  InboxInput,
  RoomInbox,
} from '../../../protocol/core/room/delivery/inbox.ts'
import { decodeLogged } from '../../../protocol/core/room/delivery/logged-message.ts'
import {
  isLossReport,
  isPriorityIndex,
  type LoggedMessage,
} from '../../../protocol/core/room/delivery/messages.ts'
import type { FrameContent, FrameLabel } from '../../../protocol/core/room/key/types.ts'
import type { Rejection } from '../../../protocol/core/wire/frame-registry.ts'
import type { Endpoint } from '../base/endpoint.ts'
import { MachineRunner } from '../base/machine-runner.ts'
import { fitsRoomPresence } from '../base/presence.ts'
import type { IncomingItem } from '../channels/admit-content.ts'
import {
  countRejection,
  type ReceivedMessage,
  readMessage,
  rejectAndCount,
} from '../channels/messages.ts'
import { UNACKNOWLEDGED } from '../link/handling.ts'
import type { ClientServices } from './client-services.ts'
import { fromEndpointId, toEndpointId } from './endpoint-id.ts'
import type { MessageGate, VersionedPresence } from './message-gate.ts'

export class MessageReceiver {
  readonly #gate: MessageGate
  readonly #roomName: string
  readonly #client: ClientServices
  readonly #inbox: MachineRunner<InboxInput<ReceivedMessage>, InboxEffect<ReceivedMessage>>

  constructor(
    gate: MessageGate,
    client: ClientServices,
    inbox: RoomInbox<ReceivedMessage>,
    roomName: string,
  ) {
    this.#gate = gate
    this.#roomName = roomName
    this.#client = client
    this.#inbox = new MachineRunner(inbox, (effect) => this.#perform(effect))
  }

  setOnline(isOnline: boolean): void {
    this.#inbox.dispatch({ kind: 'online', isOnline })
  }

  /** Stops expecting messages from the member. */
  forget(member: Endpoint, { isBlocked }: { isBlocked: boolean }): void {
    this.#inbox.dispatch({ kind: 'removed', sender: toEndpointId(member), isBlocked })
  }

  close(): void {
    this.#inbox.dispatch({ kind: 'close' })
    this.#inbox.stop()
  }

  // ---- over links -------------------------------------------------------------------------------

  /**
   * A message waits for its sender's `join` event, but that event waits for the sender's presence.
   * A message that carries presence therefore passes the gate twice: first to report the presence,
   * as soon as the edge has listed the sender, and then to wait for the event like any other.
   */
  receiveByLink(message: ReceivedMessage): void {
    const content: IncomingItem = {
      from: message.endpoint,
      size: message.size,
      waitsForJoinEvent: true,
      proceed: () => this.#addLinkMessage(message),
      reject: (reason) => rejectAndCount(this.#client, message, reason),
    }

    const presence = message.kind === 'presence' ? message : message.senderPresence
    if (presence === undefined) {
      return this.#gate.admit(content)
    }

    const onSenderListed = () => {
      this.#receivePresence(message.endpoint, presence, 'link')

      if (message.kind === 'presence') {
        message.handling.finish()
      } else {
        this.#gate.admit(content)
      }
    }

    this.#gate.admit({ ...content, waitsForJoinEvent: false, proceed: onSenderListed })
  }

  #addLinkMessage(message: ReceivedMessage): void {
    // A message without a position in a sequence, such as a reply, need not wait for its turn.
    const { position } = message
    if (position === undefined) {
      return this.#gate.deliver(message)
    }

    // A message that needs no acknowledgement is not subject to the link's flow control. If it
    // could have a position, a peer could fill the inbox with any number of them.
    if (message.handling === UNACKNOWLEDGED) {
      return this.#client.dropped('malformed')
    }

    const sender = toEndpointId(message.endpoint)
    this.#inbox.dispatch({ kind: 'linkMessage', sender, position, message })
  }

  /** We check the size here, because the edge cannot check a presence inside a message. */
  #receivePresence(from: Endpoint, update: VersionedPresence, source: 'link' | 'edge'): void {
    if (fitsRoomPresence(update.presence)) {
      this.#gate.onPresence(from, update, source)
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
  skipUnreadable(from: Endpoint, { priorityIndex, counter }: FrameLabel, isForUs: boolean): void {
    const sender = toEndpointId(from)

    this.#admitFrame(from, 0, () => {
      if (isPriorityIndex(priorityIndex)) {
        this.#inbox.dispatch({
          kind: 'unreadable',
          sender,
          priorityIndex,
          number: counter,
          isForUs,
        })
      }
    })
  }

  /** Called when we could not read a part of the log in which the edge orders reliable frames. */
  onLogGap(): void {
    this.#inbox.dispatch({ kind: 'logGap' })
    this.#gate.reportGap()
  }

  #receivePresenceFrame(from: Endpoint, { counter, plaintext }: FrameContent): void {
    // Decoding returns a list of values, which is empty if the bytes are malformed.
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

    // Some frames have no data, for example because their message comes over the link. The inbox
    // needs the frame's number even then, and also if the data is malformed.
    const { data } = logged
    const message = data === undefined ? undefined : this.#readChannelMessage(from, data)
    if (message?.senderPresence !== undefined) {
      this.#receivePresence(from, message.senderPresence, 'edge')
    }

    this.#admitFrame(from, frame.plaintext.length, () =>
      this.#addLogged(from, frame, logged, message),
    )
  }

  #addLogged(
    from: Endpoint,
    frame: FrameContent,
    logged: LoggedMessage,
    message: ReceivedMessage | undefined,
  ): void {
    const { priorityIndex } = frame
    const number = frame.counter

    // `previous` is the number of the frame before this one in the sequence. A frame that names
    // itself there reports that its message is lost.
    const isPreviousInvalid = logged.previous > number
    if (!isPriorityIndex(priorityIndex) || isPreviousInvalid) {
      return this.#client.dropped('malformed')
    }

    // `isFirst` marks the first message that is meant for one receiver. A frame is the same for all
    // members, so it cannot say that.
    const position = { kind: 'roomWide', priorityIndex, number, isFirst: false } as const
    this.#inbox.dispatch({
      kind: 'frame',
      sender: toEndpointId(from),
      priorityIndex,
      number,
      previous: logged.previous,
      copiedTo: logged.copiedTo,
      isLost: isLossReport({ number, previous: logged.previous }),
      message: message && { ...message, position },
      bytes: frame.plaintext.length,
    })
  }

  #addUnreliable(from: Endpoint, { counter, plaintext }: FrameContent): void {
    const message = this.#readChannelMessage(from, plaintext)
    if (message !== undefined) {
      this.#inbox.dispatch({ kind: 'unreliable', sender: toEndpointId(from), counter, message })
    }
  }

  /** Decodes the message in a frame. Its sender expects no acknowledgement from us. */
  #readChannelMessage(from: Endpoint, bytes: Uint8Array): ReceivedMessage | undefined {
    const message = readMessage(from, bytes, 'relay', UNACKNOWLEDGED)
    if (message?.kind === 'message' && message.room === this.#roomName) {
      return message
    }

    this.#client.dropped('malformed')
    return undefined
  }

  /**
   * Calls `proceed` after the sender's `join` event. The frame occupies `size` bytes until then.
   */
  #admitFrame(from: Endpoint, size: number, proceed: () => void): void {
    const reject = (reason: Rejection) => {
      countRejection(this.#client, reason)

      // We had no space to hold the frame. Its sender never learns that, so we report the loss to
      // our own application.
      if (reason === 'overloaded') {
        this.#gate.reportGap()
      }
    }

    this.#gate.admit({ from, size, waitsForJoinEvent: true, cameViaEdge: true, proceed, reject })
  }

  // ---- the inbox's effects ----------------------------------------------------------------------

  #perform(effect: InboxEffect<ReceivedMessage>): void {
    switch (effect.kind) {
      case 'deliver':
        return this.#gate.deliver(effect.message)
      case 'repeat':
        // We have had this message before, so we only acknowledge it.
        return effect.message.handling.finish()
      case 'overtaken':
        // We had stopped waiting for this message, and delivering it now would break the order.
        return rejectAndCount(this.#client, effect.message, 'unwanted')
      case 'missed':
        return this.#gate.reportMissed(fromEndpointId(effect.sender).connectionId)
    }
  }
}
