// The sending side of private routes, which carry each message through three other peers: an entry,
// a middle and a delivery hop. The sender machine (protocol/private/sender) chooses the hops, and
// decides what to send in each *tick* of a few seconds. This file runs it, encrypts the cells that
// it plans, and tracks each message until the recipient or a mailbox has it.
//
// A *cell* is the fixed-size packet that a user sends in every tick. It carries an envelope with a
// message or receipt, a *loop* to ourselves that tests the route, or just cover traffic. The
// `directory` is the edge's list of hops, and the `book` stores our own private address and those
// of our contacts.

import { equalBytes } from '../../protocol/core/base/bytes.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { NO_BYTES } from '../../protocol/core/base/units.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import { parsePeerId } from '../../protocol/core/identity/peer-id-codec.ts'
import {
  accessMac,
  envelopeHash,
  toEnvelopeId,
  utcDayNumber,
} from '../../protocol/mail/crypto/put-proof.ts'
import { MAIL_TTL_MS } from '../../protocol/mail/limits.ts'
import { encodePutRequest } from '../../protocol/mail/put-request.ts'
import type { PrivateAddress } from '../../protocol/private/address.ts'
import { type Payload, sealBoxes } from '../../protocol/private/crypto/boxes.ts'
import {
  BODY_ID_BYTES,
  type EnvelopeBody,
  sealPrivateEnvelope,
} from '../../protocol/private/crypto/envelope.ts'
import { storedId } from '../../protocol/private/crypto/mailbox-id.ts'
import { HOPS_MIN, takeCensus } from '../../protocol/private/directory.ts'
import { type EntryStatus, MAILBOX_SALT_BYTES } from '../../protocol/private/frames.ts'
import {
  PRIVATE_OUTBOX_MAX,
  RETRY_TICKS,
  SEND_TIMEOUT_TICKS,
  USERS_MIN,
} from '../../protocol/private/limits.ts'
import { ENDS, SenderMachine } from '../../protocol/private/sender/machine.ts'
import type { Outgoing } from '../../protocol/private/sender/outbox.ts'
import type {
  CellOrder,
  ItemCargo,
  SenderEffect,
  SenderInput,
} from '../../protocol/private/sender/types.ts'
import { type CallOptions, MachineRunner, type Via, within } from '../core/index.ts'
import { type RoutesContext, secureRandom } from './context.ts'

const COVER: Payload = { kind: 'cover' }

/** A message or receipt in the outbox. */
interface OutboxItem extends Outgoing {
  readonly id: Uint8Array
  readonly to: PrivateAddress
  readonly data: Uint8Array
  /** The ids under which the directory will confirm the copies that we sent to the mailbox. */
  readonly storedIds: string[]
  /** Resolves the call of `send`. A receipt has no such call. */
  readonly resolve?: (via: Via) => void
}

export class RunningUser {
  readonly #machine: SenderMachine<OutboxItem>
  readonly #runner: MachineRunner<SenderInput<OutboxItem>, SenderEffect<OutboxItem>>
  /**
   * A secret that marks the loop cells that we send to ourselves, so that nobody else can forge
   * one.
   */
  readonly #loopId: Uint8Array
  readonly #context: RoutesContext
  readonly #trustedHops: readonly PeerId[]
  readonly #messages = new Set<OutboxItem>()
  readonly #receipts = new Set<OutboxItem>()

  constructor(context: RoutesContext, trusted: readonly PeerId[]) {
    const { host, clock, directory, links, closed, book } = context
    this.#context = context
    this.#trustedHops = trusted
    this.#loopId = host.suite.random(BODY_ID_BYTES)
    this.#machine = new SenderMachine({
      self: host.self.id,
      tickMs: clock.tickMs,
      random: secureRandom,
      trusted,
      ranking: book.state.ranking,
      hops: (tick) => directory.usableHops(tick),
      listDigest: (tick) => directory.digestAt(tick),
      isOnline: (hop) => directory.isFresh && !links.isInterrupted(hop),
    })

    this.#runner = new MachineRunner(this.#machine, (effect) => this.#perform(effect), clock.time)
    links.onHopLeft((hop) => this.#runner.dispatch({ kind: 'hopLeft', hop }))
    directory.onStored((ids) => this.#onStored(ids))
    closed.addEventListener('abort', () => this.#runner.stop())
    this.#runner.dispatch({ kind: 'wake' })
  }

  /** True if our route can carry messages. */
  get isReady(): boolean {
    return this.#machine.isReady
  }

  get deliveryHop(): PeerId | undefined {
    return this.#machine.hopAt('delivery')
  }

  /** Our order of preference among hops. */
  get ranking(): readonly PeerId[] {
    return this.#machine.ranking
  }

  async send(
    message: Pick<OutboxItem, 'kind' | 'id' | 'to' | 'data'>,
    limits: CallOptions,
  ): Promise<Via> {
    const { clock, closed } = this.#context
    const { timeoutMs = SEND_TIMEOUT_TICKS * clock.tickMs, signal } = limits

    if (this.#messages.size >= PRIVATE_OUTBOX_MAX) {
      throw new WaypostError(
        'queue-full',
        `send: ${PRIVATE_OUTBOX_MAX} private messages are already waiting to be delivered`,
      )
    }

    const { promise, resolve } = Promise.withResolvers<Via>()
    const item = this.#add({ ...message, resolve, deadlineMs: Infinity }, this.#messages)

    try {
      const timeoutError = () => this.timeoutError('send')
      return await within('send', { timeoutMs, signal, closed, timeoutError }, () => promise)
    } finally {
      this.#messages.delete(item)
      this.#runner.dispatch({ kind: 'remove', item })
    }
  }

  /**
   * Queues a receipt for the message with this id. Every envelope carries our current address, so a
   * receipt without an id serves to announce a new address.
   */
  sendReceipt(to: PrivateAddress, id: Uint8Array = new Uint8Array(BODY_ID_BYTES)): void {
    const { host, clock } = this.#context
    if (this.#receipts.size >= PRIVATE_OUTBOX_MAX) {
      return host.report.dropped('too-much-held')
    }

    const deadlineMs = clock.time.nowMs() + 2 * RETRY_TICKS * clock.tickMs
    this.#add({ kind: 'receipt', id, to, data: NO_BYTES, deadlineMs }, this.#receipts)
  }

  onReceipt({ from, id }: EnvelopeBody): void {
    for (const item of this.#messages) {
      if (item.to.id === from.id && equalBytes(item.id, id)) {
        item.resolve?.('relay')
      }
    }
  }

  onEntryStatus(from: PeerId, status: EntryStatus): void {
    this.#runner.dispatch({ ...status, from })
  }

  isOwnLoop({ kind, id }: EnvelopeBody): boolean {
    return kind === 'loop' && equalBytes(id, this.#loopId)
  }

  onLoopReturned(from: PeerId, { sentAtMs }: EnvelopeBody): void {
    this.#runner.dispatch({ kind: 'loop', from, sentTick: sentAtMs / this.#context.clock.tickMs })
  }

  /** Called for each cell from our delivery hop, other than our own loops. */
  onCellDelivered(from: PeerId, content: 'cover' | 'envelope'): void {
    this.#runner.dispatch({ kind: 'cell', from, content })
  }

  /**
   * A mailbox cannot send us a receipt, because it does not know who we are. Instead, the list of
   * hops that every client polls includes the ids of the envelopes that have been stored.
   */
  #onStored(ids: readonly string[]): void {
    for (const { storedIds, resolve } of this.#messages) {
      if (storedIds.some((id) => ids.includes(id))) {
        resolve?.('mailbox')
      }
    }
  }

  /** Returns an error that explains why a call timed out. */
  timeoutError(method: string): WaypostError {
    const { directory } = this.#context
    const { hops, users, isEnough } = takeCensus(directory.usableHops())

    if (!directory.isFresh) {
      const problem = `${method}: the edge is not returning the list of hops`
      return new WaypostError('edge-unreachable', problem)
    }

    if (!isEnough) {
      const problem = `Private routes need ${HOPS_MIN} hops and ${USERS_MIN} users, but the network has ${hops} and ${users}`
      const hint = 'Set `hop: true` on computers that stay online.'
      return new WaypostError('too-few-peers', problem, { hint })
    }

    if (this.#trustedHops.length > 0 && this.#machine.hopAt('entry') === undefined) {
      const problem = `${method}: none of \`trustedHops\` is currently an entry hop`
      const hint = "Start one of them with `hop: 'entry'`."
      return new WaypostError('too-few-peers', problem, { hint })
    }

    const problem = `${method}: no response arrived in time; the message may still arrive`
    const hint = 'Try again with a longer `timeoutMs`, or ask the peer for a new address.'
    return new WaypostError('timeout', problem, { hint })
  }

  #add(
    fields: Omit<OutboxItem, 'storedIds' | 'delivery'>,
    pendingItems: Set<OutboxItem>,
  ): OutboxItem {
    const item = {
      ...fields,
      storedIds: [],
      delivery: () => this.#context.book.newest(fields.to).delivery,
    }

    pendingItems.add(item)
    this.#runner.dispatch({ kind: 'add', item })
    return item
  }

  #perform(effect: SenderEffect<OutboxItem>): void {
    switch (effect.kind) {
      case 'hello': {
        const { links, book } = this.#context
        // A `hello` tells our entry or delivery hop that we use it. Our mailbox's id is derived
        // from the salt, and only the delivery hop may learn it, so the entry hop gets zeros.
        const salt =
          effect.end === 'delivery' ? book.state.salt : new Uint8Array(MAILBOX_SALT_BYTES)
        const hops = ENDS.flatMap((end) => this.#machine.hopAt(end) ?? [])
        links.setWantedHops('user', hops)

        return links.send(effect.to, { kind: 'hello', salt })
      }

      case 'cell':
        this.#sendCell(effect).catch(this.#context.host.report.failure('sending a cell'))
        return

      case 'expired':
        this.#receipts.delete(effect.item)
        return
    }
  }

  async #sendCell(order: CellOrder<OutboxItem>): Promise<void> {
    const { host, clock, directory, links } = this.#context
    const { tick, delivery, middle } = order
    const middleKey = directory.findKey(middle, tick)
    const deliveryKey = directory.findKey(delivery, tick)
    if (middleKey === undefined || deliveryKey === undefined) {
      return
    }

    // Sealing fails if the recipient's address has an invalid public key. We then send a cover cell
    // instead, because an observer would notice a tick without a cell.
    const sealed = await this.#sealPayload(order).catch(host.report.failure('sealing a message'))
    const payload = sealed ?? COVER

    const box = await sealBoxes(host.suite, { tick, middleKey, delivery, deliveryKey }, payload)
    if (box !== undefined) {
      clock.time.setAlarm(order.sendAtMs, () =>
        links.send(order.entry, { kind: 'cell', tick, next: middle, box }),
      )
    }
  }

  #sealPayload({ tick, cargo }: CellOrder<OutboxItem>): Promise<Payload> {
    const sentAtMs = tick * this.#context.clock.tickMs
    if (cargo === 'cover') {
      return Promise.resolve(COVER)
    }

    return cargo === 'loop' ? this.#sealLoop(sentAtMs) : this.#sealItem(cargo, sentAtMs)
  }

  async #sealLoop(sentAtMs: number): Promise<Payload> {
    const { suite, self } = this.#context.host
    const ownAddress = this.#context.book.address
    if (ownAddress === undefined) {
      return COVER
    }

    const body = {
      kind: 'loop',
      id: this.#loopId,
      sentAtMs,
      from: ownAddress,
      data: NO_BYTES,
    } as const
    const envelope = await sealPrivateEnvelope(suite, self.key, ownAddress, body)

    return envelope === undefined ? COVER : { kind: 'user', mailbox: ownAddress.mailbox, envelope }
  }

  async #sealItem(
    { item, destination }: ItemCargo<OutboxItem>,
    sentAtMs: number,
  ): Promise<Payload> {
    const { suite, self } = this.#context.host
    const from = this.#context.book.address

    // A receipt is sent only once, so we can forget it now.
    this.#receipts.delete(item)

    if (from === undefined) {
      return COVER
    }

    const to = this.#context.book.newest(item.to)
    // A reply to a request travels as an ordinary message.
    const kind = item.kind === 'receipt' ? 'receipt' : 'message'
    const body = { kind, id: item.id, sentAtMs, from, data: item.data } as const

    const envelope = await sealPrivateEnvelope(suite, self.key, to, body)
    if (envelope === undefined) {
      return COVER
    }

    if (destination === 'user') {
      return { kind: 'user', mailbox: to.mailbox, envelope }
    }

    // The mailbox wants proof that we know the access key from the recipient's address.
    const digest = await envelopeHash(suite.hash, envelope)
    const day = utcDayNumber(sentAtMs)
    const mac = await accessMac(suite.hash, to.accessKey, parsePeerId(to.mailbox), day, digest)
    item.storedIds.push(await storedId(suite.hash, to.mailbox, toEnvelopeId(digest)))

    const put = encodePutRequest({
      priority: 'normal',
      ttlS: MAIL_TTL_MS / 1_000,
      proof: { kind: 'access', day, mac },
      envelope,
    })

    return { kind: 'mailbox', mailbox: to.mailbox, put }
  }
}
