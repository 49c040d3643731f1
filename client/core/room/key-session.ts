// Runs a room's key machine (protocol/core/room/key/machine.ts), which manages the key that all
// members share. To *seal* a frame is to encrypt and sign it, and to *open* one is the reverse. The
// machine only chooses keys. This class runs the cryptography, and carries the machine's requests
// for keys, and its answers, over the links to other members.
//
// The key changes over time. A member announces a new one with an *epoch record* in the room's
// *log*, the sequence in which the edge orders joins, leaves and room-wide messages.

import { concat } from '../../../protocol/core/base/bytes.ts'
import { encodeCbor } from '../../../protocol/core/base/cbor.ts'
import * as t from '../../../protocol/core/base/codec.ts'
import { SerialQueue } from '../../../protocol/core/base/promises.ts'
import { NO_BYTES } from '../../../protocol/core/base/units.ts'
import {
  type EpochRecord,
  FrameCipher,
} from '../../../protocol/core/room/key/crypto/frame-cipher.ts'
import {
  memberHash,
  roomTag,
  SECRET_BYTES,
} from '../../../protocol/core/room/key/crypto/schedule.ts'
import { NO_KEY, readFrame } from '../../../protocol/core/room/key/frames.ts'
import { FETCH_DURATION_MAX_MS } from '../../../protocol/core/room/key/limits.ts'
import {
  type RoomKeyEffect,
  type RoomKeyInput,
  RoomKeyMachine,
} from '../../../protocol/core/room/key/machine.ts'
import { KEY_MESSAGE, type KeyMessage } from '../../../protocol/core/room/key/messages.ts'
import {
  type FrameContent,
  type LogPosition,
  type OpenResult,
  ROOM_PLAINTEXT_BYTES_MAX,
} from '../../../protocol/core/room/key/types.ts'
import { SERVICE_ROOM_KEY } from '../../../protocol/core/wire/frame-registry.ts'
import { nowMs } from '../base/clock.ts'
import type { Endpoint } from '../base/endpoint.ts'
import { MachineRunner } from '../base/machine-runner.ts'
import { oncePer } from '../base/once-per.ts'
import type { ClientServices } from './client-services.ts'
import { fromEndpointId, toEndpointId } from './endpoint-id.ts'
import { FrameOpener } from './frame-opener.ts'
import type { KeyMember, KeySessionRoom, SealOptions } from './key-session-types.ts'

/** The machine knows each member by this hash of its ids and credentials. */
export const getMemberHash = oncePer((member: KeyMember): string => memberHash(member))

/** The machine's answer when we ask for a key to seal a frame with. */
type KeyChoice = Extract<RoomKeyEffect, { kind: 'sealWith' }>

export class KeySession {
  /** Our own member hash. */
  readonly selfHash: string
  readonly #client: ClientServices
  readonly #room: KeySessionRoom
  readonly #roomName: string
  readonly #machine: RoomKeyMachine
  readonly #runner: MachineRunner<RoomKeyInput, RoomKeyEffect>
  readonly #cipher: FrameCipher
  readonly #opener: FrameOpener
  readonly #sealQueues = {
    reliable: new SerialQueue(),
    unreliable: new SerialQueue(),
    presence: new SerialQueue(),
  }
  /** The frames that wait for the machine to choose their key, by the token of their request. */
  readonly #keyWaiters = new Map<number, (choice: KeyChoice | undefined) => void>()
  /** Cancels the messages that are still on their way when the room closes. */
  readonly #closing = new AbortController()
  #lastToken = 0

  constructor(client: ClientServices, room: KeySessionRoom) {
    const { suite, identity, network } = client.parts
    const { name, credentials, passwordKey } = room.getMembership()
    const tag = roomTag(network, name)
    const selfHash = memberHash({ peer: identity.bytes, session: identity.session, credentials })
    const randomSecret = () => suite.random(SECRET_BYTES)

    this.#client = client
    this.#room = room
    this.#roomName = name
    this.selfHash = selfHash
    this.#machine = new RoomKeyMachine({ tag, selfHash, random: Math.random, randomSecret })
    this.#runner = new MachineRunner(this.#machine, (effect) => this.#perform(effect))
    this.#cipher = new FrameCipher({
      suite,
      tag,
      self: selfHash,
      identity: identity.key,
      passwordKey,
    })
    this.#opener = new FrameOpener(suite, this.#cipher, (input) => this.dispatch(input))
  }

  /** Feeds the machine. The room reports who joins and leaves in this way. */
  dispatch(input: RoomKeyInput): void {
    this.#runner.dispatch(input)
  }

  // ---- frames -----------------------------------------------------------------------------------

  /** Fetches the frame's key if necessary. Only an entry of the log has a `position`. */
  open(
    sender: KeyMember,
    frame: Uint8Array,
    position: LogPosition | undefined,
  ): Promise<OpenResult> {
    return this.#opener.open(sender, getMemberHash(sender), frame, position)
  }

  /**
   * Seals a frame as soon as there is a usable key. With the option `withoutFormerMembers`, that
   * must be a key that no former member holds.
   *
   * Resolves to undefined if the session closes or the signal aborts first, and for an unreliable
   * frame that would have to wait.
   */
  async seal(content: FrameContent, options: SealOptions): Promise<Uint8Array | undefined> {
    if (content.plaintext.length > ROOM_PLAINTEXT_BYTES_MAX) {
      throw new RangeError(`a frame holds at most ${ROOM_PLAINTEXT_BYTES_MAX} bytes`)
    }

    return this.#sealQueues[content.kind].run(async () => {
      // The key may become unusable while we encrypt, for example because a member that has it is
      // banned. The frame is then sealed again, under a new key.
      let frame = await this.#sealOnce(content, options)
      while (frame !== undefined && !this.#isSendable(frame, options)) {
        frame = await this.#sealOnce(content, options)
      }

      return frame
    })
  }

  /**
   * Tells the members not to wait for our message number `counter` of this priority, which is lost.
   * The report is an empty frame with that number in the log. Members read only its signed header,
   * so we need not wait for the room's key, and seal it with a random one.
   */
  async reportLoss(priorityIndex: number, counter: number): Promise<void> {
    const key = { id: NO_KEY, secret: this.#client.parts.suite.random(SECRET_BYTES) }
    const content = { kind: 'reliable', priorityIndex, counter, plaintext: NO_BYTES } as const
    const lastSeenLogPosition = this.#machine.seen

    this.#room.appendLossReport(await this.#cipher.seal(key, content, lastSeenLogPosition))
  }

  /** True if the key with which the frame was sealed may still be used. */
  #isSendable(frame: Uint8Array, { withoutFormerMembers = false }: SealOptions): boolean {
    const keyId = readFrame(frame)?.header.keyId
    return (
      keyId !== undefined && this.#machine.maySendUnder(keyId, { withoutFormerMembers }, nowMs())
    )
  }

  /** Asks the machine for a key, and seals the frame with it. Undefined if no key is granted. */
  async #sealOnce(content: FrameContent, options: SealOptions): Promise<Uint8Array | undefined> {
    const { withoutFormerMembers = false, signal } = options
    if (signal?.aborted || this.#closing.signal.aborted) {
      return undefined
    }

    const token = ++this.#lastToken
    const sealed = Promise.withResolvers<Uint8Array | undefined>()
    const cancel = () => {
      this.dispatch({ kind: 'cancelSeal', token })
      this.#keyWaiters.get(token)?.(undefined)
    }

    // Our request is the input `keyToSeal` below. The machine's answer, now or later, is the effect
    // `sealWith` with the same token, which `#perform` passes to this callback.
    this.#keyWaiters.set(token, (choice) => {
      this.#keyWaiters.delete(token)
      signal?.removeEventListener('abort', cancel)

      // There is no key if the frame was cancelled, or if the machine has decided to drop it.
      if (choice?.key === undefined) {
        return sealed.resolve(undefined)
      }

      // The machine's next input may erase the key, so we must use it before any `await`.
      const { key, seen: lastSeenLogPosition } = choice
      sealed.resolve(this.#cipher.seal(key, content, lastSeenLogPosition))
    })

    signal?.addEventListener('abort', cancel)
    this.dispatch({ kind: 'keyToSeal', token, frameKind: content.kind, withoutFormerMembers })

    return sealed.promise
  }

  // ---- keys -------------------------------------------------------------------------------------

  /** Receives a member's request for a key, or its answer to ours. */
  receive(from: Endpoint, bytes: Uint8Array): void {
    const message = t.tryDecode(KEY_MESSAGE, bytes)
    const endpointId = toEndpointId(from)
    const senderHash = this.#machine.memberAt(endpointId)

    // The machine decides for itself who may have a key, so it gets requests from unknown senders
    // too. Answers are passed on only if they come from a member that it knows.
    if (message === undefined) {
      this.#client.dropped('malformed')
    } else if (message.kind === 'request') {
      this.dispatch({ kind: 'request', endpoint: endpointId, message })
    } else if (senderHash === undefined) {
      this.#client.dropped('not-a-member')
    } else {
      this.dispatch({ kind: 'answer', from: senderHash, message })
    }
  }

  /** Resolves to true once the member has the message. */
  async #send(recipientHash: string, message: KeyMessage): Promise<boolean> {
    // A malicious edge may have given the member's connection id to another peer in another room.
    // `links.findByEndpoint` checks the peer id too, so that no key goes to that peer.
    const endpointId = this.#machine.findEndpoint(recipientHash)
    const link = endpointId && this.#client.links.findByEndpoint(fromEndpointId(endpointId))
    if (!link) {
      return false
    }

    // ../incoming.ts reads the service's number and the room's name, and passes the rest to the
    // recipient's `receive`.
    const body = encodeCbor([this.#roomName, t.encode(KEY_MESSAGE, message)], 'room key')
    const bytes = concat([Uint8Array.of(SERVICE_ROOM_KEY), body])

    try {
      // Nobody waits longer than this for a key, so the link may then discard the message.
      await link.send('service', bytes, {
        timeoutMs: FETCH_DURATION_MAX_MS,
        signal: this.#closing.signal,
        room: this.#roomName,
      })
      return true
    } catch {
      // The member has left or cannot be reached. Whoever needs the key asks somebody else.
      this.#client.dropped('key-unsent')
      return false
    }
  }

  // ---- the machine's effects --------------------------------------------------------------------

  #perform(effect: RoomKeyEffect): void {
    switch (effect.kind) {
      case 'sendRequest': {
        const { to, message } = effect
        void this.#send(to, message).then((isDelivered) => {
          this.dispatch({ kind: 'requestSettled', to, wanted: message.wanted, isDelivered })
        })
        return
      }

      case 'sendAnswer':
        void this.#send(effect.to, effect.message)
        return

      case 'appendRecord':
        // The machine needs no word of a failure. It stops waiting for the record after a timeout.
        this.#cipher
          .signRecord(effect.record)
          .then((frame) => this.#appendRecord(effect.record, frame))
          .catch(this.#client.parts.failures.reporter('announcing a room key'))
        return

      case 'openWith':
        return this.#opener.setKey(effect.token, effect.result)

      case 'sealWith':
        return this.#keyWaiters.get(effect.token)?.(effect)

      case 'resealPresence':
        return this.#room.resealPresence()

      case 'measure':
        void this.#measureCryptoDelay()
        return

      case 'drop':
        return this.#client.dropped(effect.reason)
    }
  }

  #appendRecord(record: EpochRecord, signedFrame: Uint8Array): void {
    if (!this.#closing.signal.aborted) {
      this.#room.appendEpochRecord(signedFrame, (index) => {
        this.#opener.addOwnRecord(record, { log: this.#room.logId(), index })
      })
    }
  }

  /**
   * Times a trivial operation, to tell the machine how busy this device's cryptography is. The
   * result includes the time that the operation spent waiting behind others.
   */
  async #measureCryptoDelay(): Promise<void> {
    const startedAtMs = nowMs()
    await this.#client.parts.suite.hash.sha256(NO_BYTES)
    this.dispatch({ kind: 'measured', operationMs: nowMs() - startedAtMs })
  }

  /** Erases all keys, and ends the calls that wait for one. */
  close(): void {
    this.dispatch({ kind: 'close' })
    this.#closing.abort()
    this.#opener.dispose()

    for (const settle of this.#keyWaiters.values()) {
      settle(undefined)
    }
  }
}
