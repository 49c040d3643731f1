// Runs a room's key machine (protocol/core/room/key/machine.ts), which manages the key that all
// members share. To *seal* a frame is to encrypt and sign it, and to *open* one is the reverse. The
// machine only chooses keys. This class runs the cryptography, and carries the machine's requests
// for keys, and its answers, over the links to other members.
//
// The key changes over time. A member announces a new one with an *epoch record* in the room's
// *log*, the sequence in which the edge orders joins, leaves and room-wide messages.
//
// Callers use deferred-key-session.ts, which documents the public methods.

import { concat } from '../../../protocol/core/base/bytes.ts'
import { encodeCbor } from '../../../protocol/core/base/cbor.ts'
import * as t from '../../../protocol/core/base/codec.ts'
import { SerialQueue } from '../../../protocol/core/base/promises.ts'
import { NO_BYTES } from '../../../protocol/core/base/units.ts'
import { FrameCipher } from '../../../protocol/core/room/key/crypto/frame-cipher.ts'
import {
  memberHash,
  roomTag,
  SECRET_BYTES,
} from '../../../protocol/core/room/key/crypto/schedule.ts'
import { NO_KEY, readFrame } from '../../../protocol/core/room/key/frames.ts'
import { FETCH_PATIENCES, PATIENCE_MAX_MS } from '../../../protocol/core/room/key/limits.ts'
import {
  type RoomKeyEffect,
  type RoomKeyInput,
  RoomKeyMachine,
} from '../../../protocol/core/room/key/machine.ts'
import type { MemberEntry } from '../../../protocol/core/room/key/members.ts'
import { KEY_MESSAGE, type KeyMessage } from '../../../protocol/core/room/key/messages.ts'
import {
  type Continuity,
  type FrameContent,
  type LogPosition,
  type OpenResult,
  ROOM_PLAINTEXT_BYTES_MAX,
} from '../../../protocol/core/room/key/types.ts'
import { SERVICE_ROOM_KEY } from '../../../protocol/core/wire/frame-registry.ts'
import { addressSlot } from '../../../protocol/core/wire/member-address.ts'
import { nowMs } from '../base/clock.ts'
import type { Endpoint } from '../base/endpoint.ts'
import { MachineRunner } from '../base/machine-runner.ts'
import type { ClientServices } from './client-services.ts'
import { endpointKey, fromEndpointKey } from './endpoint-key.ts'
import { FrameOpener } from './frame-opener.ts'
import type { KeyMember, KeySessionPort, Placement, SealOptions } from './key-session-types.ts'

/**
 * The timeout for sending a key request or an answer. The machine has given up on fetching the key
 * by then, so the timeout serves only to remove the message from the link's queue.
 */
const MESSAGE_TIMEOUT_MS = FETCH_PATIENCES * PATIENCE_MAX_MS

type SealWith = Extract<RoomKeyEffect, { kind: 'sealWith' }>

export class KeySession {
  readonly #owner: ClientServices
  readonly #port: KeySessionPort
  readonly #roomName: string
  readonly #selfHash: string
  readonly #machine: RoomKeyMachine
  readonly #runner: MachineRunner<RoomKeyInput, RoomKeyEffect>
  readonly #cipher: FrameCipher
  readonly #opener: FrameOpener
  /** The machine knows each member by a hash of its ids and credentials. This caches them. */
  readonly #hashes = new WeakMap<KeyMember, string>()
  readonly #sealQueues = {
    reliable: new SerialQueue(),
    unreliable: new SerialQueue(),
    presence: new SerialQueue(),
  }
  /** The frames that wait for the machine to choose their key, by the token of their request. */
  readonly #keyWaiters = new Map<number, (choice: SealWith | undefined) => void>()
  /** Cancels the messages that are still on their way when the room closes. */
  readonly #closing = new AbortController()
  #lastToken = 0

  constructor(owner: ClientServices, port: KeySessionPort) {
    const { suite, identity, network } = owner.parts
    const { name, credentials, passwordKey } = port.getMembership()
    const tag = roomTag(network, name)
    const selfHash = memberHash({ peer: identity.bytes, session: identity.session, credentials })
    const randomSecret = () => suite.random(SECRET_BYTES)

    this.#owner = owner
    this.#port = port
    this.#roomName = name
    this.#selfHash = selfHash
    this.#machine = new RoomKeyMachine({ tag, self: selfHash, random: Math.random, randomSecret })
    this.#runner = new MachineRunner(this.#machine, (effect) => this.#perform(effect))
    this.#cipher = new FrameCipher({
      suite,
      tag,
      self: selfHash,
      identity: identity.key,
      passwordKey,
    })
    this.#opener = new FrameOpener(suite, this.#cipher, (input) => this.#runner.dispatch(input))
  }

  // ---- the room's log ---------------------------------------------------------------------------

  update(member: KeyMember, placement: Placement): void {
    const entry = toMemberEntry(this.#getHash(member), member, placement)
    this.#runner.dispatch({ kind: 'memberChanged', member: entry })
  }

  left(member: KeyMember, isRevoked: boolean, atMs: number): void {
    this.#runner.dispatch({ kind: 'left', member: this.#getHash(member), isRevoked, atMs })
  }

  outsiderRevoked(): void {
    this.#runner.dispatch({ kind: 'outsiderRevoked' })
  }

  entered(placement: Placement, continuity: Continuity, atMs: number): void {
    const self = toMemberEntry(this.#selfHash, this.#owner.parts.identity, placement)
    this.#runner.dispatch({ kind: 'entered', self, continuity, atMs })
  }

  interrupted(atMs: number): void {
    this.#runner.dispatch({ kind: 'interrupted', atMs })
  }

  recordAppended(at: LogPosition): void {
    this.#opener.addOwnRecord(at)
  }

  #getHash(member: KeyMember): string {
    const hash = this.#hashes.get(member) ?? memberHash(member)
    this.#hashes.set(member, hash)
    return hash
  }

  // ---- frames -----------------------------------------------------------------------------------

  open(sender: KeyMember, frame: Uint8Array, at: LogPosition | undefined): Promise<OpenResult> {
    return this.#opener.open(sender, this.#getHash(sender), frame, at)
  }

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
   * Appends an empty frame that tells members that one of our messages is lost. It is sealed with a
   * random key that nobody has, because only its signed header matters.
   */
  async reportLoss(stream: number, counter: number): Promise<void> {
    const key = { id: NO_KEY, secret: this.#owner.parts.suite.random(SECRET_BYTES) }
    const content = { kind: 'reliable', stream, counter, plaintext: NO_BYTES } as const
    const notice = await this.#cipher.seal(key, content, this.#machine.seen)

    this.#port.appendNotice(notice)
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
      this.#runner.dispatch({ kind: 'cancelSeal', token })
      this.#keyWaiters.get(token)?.(undefined)
    }

    this.#keyWaiters.set(token, (choice) => {
      this.#keyWaiters.delete(token)
      signal?.removeEventListener('abort', cancel)

      // There is no key if the frame was cancelled, or if the machine has decided to drop it.
      sealed.resolve(choice?.key && this.#cipher.seal(choice.key, content, choice.seen))
    })

    signal?.addEventListener('abort', cancel)
    this.#runner.dispatch({ kind: 'seal', token, frameKind: content.kind, withoutFormerMembers })

    return sealed.promise
  }

  // ---- keys -------------------------------------------------------------------------------------

  receive(from: Endpoint, bytes: Uint8Array): void {
    const message = t.tryDecode(KEY_MESSAGE, bytes)
    const endpoint = endpointKey(from)
    const sender = this.#machine.memberAt(endpoint)

    // The machine decides for itself who may have a key, so it gets requests from unknown senders
    // too. Answers are passed on only if they come from a member that it knows.
    if (message === undefined) {
      this.#owner.dropped('malformed')
    } else if (message.kind === 'request') {
      this.#runner.dispatch({ kind: 'request', endpoint, message })
    } else if (sender === undefined) {
      this.#owner.dropped('not-a-member')
    } else {
      this.#runner.dispatch({ kind: 'answer', from: sender, message })
    }
  }

  /** Resolves to true once the member has the message. */
  async #send(to: string, message: KeyMessage): Promise<boolean> {
    // A malicious edge may have given the member's connection id to another peer in another room.
    // `links.findByEndpoint` checks the peer id too, so that no key goes to that peer.
    const endpoint = this.#machine.endpointOf(to)
    const link =
      endpoint === undefined
        ? undefined
        : this.#owner.links.findByEndpoint(fromEndpointKey(endpoint))
    if (link === undefined) {
      return false
    }

    const envelope = encodeCbor([this.#roomName, t.encode(KEY_MESSAGE, message)], 'room key')
    const bytes = concat([Uint8Array.of(SERVICE_ROOM_KEY), envelope])

    try {
      const options = { timeoutMs: MESSAGE_TIMEOUT_MS, signal: this.#closing.signal }
      await link.send('service', bytes, options)
      return true
    } catch {
      // The member has left or cannot be reached. Whoever needs the key asks somebody else.
      this.#owner.dropped('key-unsent')
      return false
    }
  }

  // ---- the machine's effects --------------------------------------------------------------------

  #perform(effect: RoomKeyEffect): void {
    switch (effect.kind) {
      case 'sendRequest': {
        const { to, message } = effect
        void this.#send(to, message).then((isDelivered) => {
          this.#runner.dispatch({ kind: 'requestSettled', to, wanted: message.wanted, isDelivered })
        })
        return
      }

      case 'sendAnswer':
        void this.#send(effect.to, effect.message)
        return

      case 'appendRecord':
        void this.#cipher.signRecord(effect.record).then((frame) => this.#appendRecord(frame))
        return

      case 'openWith':
        return this.#opener.setKey(effect.token, effect.key)

      case 'sealWith':
        return this.#keyWaiters.get(effect.token)?.(effect)

      case 'resealPresence':
        return this.#port.resealPresence()

      case 'measure':
        void this.#measureCryptoDelay()
        return

      case 'drop':
        return this.#owner.dropped(effect.reason)
    }
  }

  #appendRecord(record: Uint8Array): void {
    if (!this.#closing.signal.aborted) {
      this.#port.append(record)
    }
  }

  /**
   * Times a trivial operation, to tell the machine how busy this device's cryptography is. The
   * result includes the time that the operation spent waiting behind others.
   */
  async #measureCryptoDelay(): Promise<void> {
    const startedAtMs = nowMs()
    await this.#owner.parts.suite.hash.sha256(new Uint8Array())
    this.#runner.dispatch({ kind: 'measured', operationMs: nowMs() - startedAtMs })
  }

  close(): void {
    this.#runner.dispatch({ kind: 'close' })
    this.#closing.abort()
    this.#opener.close()

    for (const settle of this.#keyWaiters.values()) {
      settle(undefined)
    }
  }
}

function toMemberEntry(
  hash: string,
  endpoint: Pick<Endpoint, 'id' | 'connectionId'>,
  { address, log, joinPosition, isReachable }: Placement,
): MemberEntry {
  return {
    hash,
    endpoint: endpointKey(endpoint),
    slot: addressSlot(address),
    joinedAt: { log, index: joinPosition },
    isReachable,
  }
}
