// Runs the member machine in a client: checks what arrives, signs votes, and stores what it signed. One task runs at a time.

import { checkMessage, signBallot, signersOf } from '../../protocol/agreement/crypto/signatures.ts'
import { decodeMessage, encodeMessage } from '../../protocol/agreement/crypto/wire.ts'
import { type Epoch, Ledger } from '../../protocol/agreement/ledger.ts'
import { AGREEMENT_FRAME_BYTES_MAX, UNCHECKED_FRAMES_MAX } from '../../protocol/agreement/limits.ts'
import { MemberMachine } from '../../protocol/agreement/member/machine.ts'
import type { MemberEffect, MemberInput, VotingRecord } from '../../protocol/agreement/member/types.ts'
import {
  type Ballot,
  type Certificate,
  EDGE,
  EVERYONE,
  MEMBERS,
  type Message,
  type Vertex,
} from '../../protocol/agreement/types.ts'
import { Reader, Writer } from '../../protocol/core/base/bytes.ts'
import {
  type Alarm,
  type Endpoint,
  type FeatureHost,
  nowMs,
  type Storage,
  setAlarm,
  storageBelow,
} from '../core/index.ts'

export type Report =
  | Extract<MemberEffect, { kind: 'ask' | 'decided' | 'closed' | 'accuse' }>
  | Extract<Message, { kind: 'head' }>

export interface MemberOwner {
  /** The other tabs in the room. */
  tabs(): readonly Endpoint[]
  send(to: Endpoint | typeof EDGE, bytes: Uint8Array): void
  report(report: Report): void
  /** A task failed, most likely the storage. The member has stopped. */
  failed(cause: unknown): void
}

export class Member {
  readonly machine: MemberMachine
  /** The members whose commits count for the current number. */
  signers: Pick<Epoch, 'has'>
  readonly #host: FeatureHost
  readonly #owner: MemberOwner
  readonly #storage: Storage
  /** The number of the last decision that was read from the storage. */
  #loaded = 0
  readonly #unchecked = new Map<string, number>()
  #queue: Promise<unknown> = Promise.resolve()
  #alarm: Alarm | undefined
  #unlock: (() => void) | undefined
  #isClosed = false

  constructor(host: FeatureHost, founding: Vertex, owner: MemberOwner) {
    this.#host = host
    this.#owner = owner
    this.#storage = storageBelow(host.storage, `${founding.id}/`)
    this.machine = new MemberMachine(host.self.id, new Ledger(founding), Math.random)
    this.signers = this.machine.ledger.epoch
    this.#inTurn(() => this.#drawSigners().then(() => this.#loadDecisions()))
    // Tabs of one identity share their key. Only the tab with the lock votes.
    this.#storage.lock('voting').then((unlock) => {
      if (this.#isClosed) return unlock()
      this.#unlock = unlock
      this.#inTurn(async () => {
        await this.#loadDecisions()
        await this.#dispatch({ kind: 'restore', record: await this.#loadRecord() })
      })
    }, owner.failed)
  }

  dispatch(input: MemberInput): void {
    this.#inTurn(() => this.#dispatch(input))
  }

  receive(from: string, bytes: Uint8Array): void {
    if (from !== EDGE && bytes.length > AGREEMENT_FRAME_BYTES_MAX) return this.#host.dropped('too-large')
    const waiting = this.#unchecked.get(from) ?? 0
    if (from !== EDGE && waiting >= UNCHECKED_FRAMES_MAX) return this.#host.dropped('rate-limited')
    this.#unchecked.set(from, waiting + 1)
    this.#inTurn(async () => {
      const left = (this.#unchecked.get(from) ?? 1) - 1
      if (left === 0) this.#unchecked.delete(from)
      else this.#unchecked.set(from, left)
      const message = await checkMessage(this.#host.suite, this.machine.ledger, bytes)
      if (typeof message === 'string')
        return message === 'other-number' ? undefined : this.#host.dropped(message)
      await this.#dispatch({ kind: 'message', from, message })
      if (message.kind === 'head' && from === EDGE) this.#owner.report(message)
    })
  }

  /** Resolves when another tab may vote. */
  async close(): Promise<void> {
    this.#isClosed = true
    await this.#queue
    this.#alarm?.cancel()
    this.#unlock?.()
  }

  #inTurn(task: () => Promise<void>): void {
    this.#queue = this.#queue
      .then(() => (this.#isClosed ? undefined : task()))
      .catch((cause) => {
        this.#isClosed = true
        this.#owner.failed(cause)
      })
  }

  async #dispatch(input: MemberInput): Promise<void> {
    for (const effect of this.machine.receive(input, nowMs())) await this.#perform(effect)
    const atMs = this.machine.wakeAtMs
    if (atMs === undefined || (this.#alarm !== undefined && this.#alarm.atMs <= atMs)) return
    this.#alarm?.cancel()
    this.#alarm = setAlarm(atMs, () => {
      this.#alarm = undefined
      this.dispatch({ kind: 'wake' })
    })
  }

  #perform(effect: MemberEffect): Promise<void> | void {
    switch (effect.kind) {
      case 'send':
        return this.#send(effect.to, effect.message)
      case 'vote':
        return this.#vote(effect.to, effect.ballot)
      case 'save':
        return this.#saveRecord(effect.record)
      case 'decided':
        return Promise.all([this.#saveDecision(effect.certificate), this.#drawSigners()]).then(() =>
          this.#owner.report(effect),
        )
      default:
        return this.#owner.report(effect)
    }
  }

  #send(to: string, message: Message): void {
    if (to === EDGE) return this.#owner.send(EDGE, encodeMessage(message))
    const { self, ledger } = this.machine
    const isFor = (peer: string) =>
      to === peer || to === EVERYONE || (to === MEMBERS && ledger.epoch.has(peer))
    const bytes = encodeMessage(message)
    for (const tab of this.#owner.tabs()) if (isFor(tab.id)) this.#owner.send(tab, bytes)
    if (isFor(self)) this.dispatch({ kind: 'message', from: self, message })
  }

  async #drawSigners(): Promise<void> {
    const { epoch, number } = this.machine.ledger
    this.signers = await signersOf(this.#host.suite.hash, epoch, number)
  }

  async #vote(to: string, ballot: Ballot): Promise<void> {
    const { self } = this.#host
    const { founding, epoch } = this.machine.ledger
    if (ballot.phase === 'commit' && !this.signers.has(self.id)) return
    const signature = await signBallot(self.key, founding.id, epoch, ballot)
    this.#send(to, { kind: 'vote', ...ballot, signer: self.id, signature })
  }

  async #saveDecision(certificate: Certificate): Promise<void> {
    if (this.#host.isPersistent && certificate.number > this.#loaded)
      await this.#storage.commit(new Map([[`decisions/${certificate.number}`, encodeMessage(certificate)]]))
  }

  /** Also finds those that another tab has stored meanwhile. */
  async #loadDecisions(): Promise<void> {
    const after = `decisions/${this.machine.ledger.number - 1}`
    for (const [, bytes] of await this.#storage.list('decisions/', { after })) {
      const message = (await decodeMessage(this.#host.suite.hash, bytes)) as Certificate
      // Another tab may have stored a later checkpoint. Its certificates do not follow these members.
      if (message.votes.length !== this.machine.ledger.epoch.signaturesFor('commit')) return
      this.#loaded = message.number
      await this.#dispatch({ kind: 'message', from: EDGE, message })
    }
  }

  #saveRecord({ number, round, voted = '', lock }: VotingRecord): Promise<void> {
    const writer = new Writer().u32(number).u32(round).u8(voted.length).text(voted)
    if (lock !== undefined) writer.bytes(encodeMessage(lock))
    return this.#storage.commit(new Map([['record', writer.done()]]))
  }

  async #loadRecord(): Promise<VotingRecord> {
    const bytes = await this.#storage.get('record')
    if (bytes === undefined) return { number: 0, round: 0 }
    const reader = new Reader(bytes)
    const [number, round, voted] = [reader.u32(), reader.u32(), reader.text(reader.u8()) || undefined]
    const lock = reader.remaining > 0 ? await decodeMessage(this.#host.suite.hash, reader.rest()) : undefined
    return { number, round, voted, lock: lock as Certificate | undefined }
  }
}
