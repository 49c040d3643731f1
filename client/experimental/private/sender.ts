// The sending side of private routes, which carry each message through three other peers: an entry,
// a middle and a delivery *hop*. In each *tick* of a few seconds we send one fixed-size packet, a
// *cell*, whether or not we have a message.
//
// The sender machine (protocol/experimental/private/sender) chooses the hops and the content of
// each cell. This file runs it, and tracks each message until the recipient or its mailbox has
// confirmed it.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { equalBytes } from '../../../protocol/core/base/formats/bytes.ts'
import { NO_BYTES } from '../../../protocol/core/base/units.ts'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import type { PrivateAddress } from '../../../protocol/experimental/private/address.ts'
import {
  BODY_ID_BYTES,
  type EnvelopeBody,
} from '../../../protocol/experimental/private/crypto/envelope.ts'
import {
  type EntryStatus,
  MAILBOX_SALT_BYTES,
} from '../../../protocol/experimental/private/frames.ts'
import {
  PRIVATE_OUTBOX_MAX,
  RETRY_TICKS,
  SEND_TIMEOUT_TICKS,
} from '../../../protocol/experimental/private/limits.ts'
import { SenderMachine } from '../../../protocol/experimental/private/sender/machine.ts'
import type {
  CellOrder,
  Outgoing,
  SenderEffect,
  SenderInput,
} from '../../../protocol/experimental/private/sender/types.ts'
import { type CallOptions, MachineRunner, type Via, within } from '../../host/index.ts'
import { type RoutesContext, secureRandom } from './context.ts'
import { findObstacle, noResponseError } from './errors.ts'
import { CellSealer, type PrivateItem } from './seal-cell.ts'

/** We discard an unsent receipt after this long, when its peer has turned to our mailbox. */
const RECEIPT_LIFETIME_TICKS = 2 * RETRY_TICKS

type OutboxItem = PrivateItem & Outgoing

/** A call of `send` whose message or reply has not been confirmed yet. */
interface PendingSend {
  /** One id for each copy that we have sent to the mailbox. The edge may confirm any of them. */
  readonly confirmationIds: string[]
  resolve(via: Via): void
}

export class PrivateSender {
  readonly #context: RoutesContext
  readonly #trustedHops: readonly PeerId[]
  readonly #machine: SenderMachine<OutboxItem>
  readonly #runner: MachineRunner<SenderInput<OutboxItem>, SenderEffect<OutboxItem>>
  readonly #sealer: CellSealer
  /**
   * We test our route by sending loops to ourselves. This secret id keeps others from forging one.
   */
  readonly #loopId: Uint8Array
  readonly #unconfirmed = new Map<PrivateItem, PendingSend>()
  readonly #unsentReceipts = new Set<OutboxItem>()
  #hasBeenOnline = false

  constructor(context: RoutesContext, trustedHops: readonly PeerId[]) {
    const { host, clock, directory, links, closed, ownAddress } = context
    this.#context = context
    this.#trustedHops = trustedHops
    this.#loopId = host.suite.random(BODY_ID_BYTES)
    this.#sealer = new CellSealer(context, {
      loopId: this.#loopId,
      onSealedForMailbox: (item, id) => this.#unconfirmed.get(item)?.confirmationIds.push(id),
    })
    this.#machine = new SenderMachine({
      self: host.self.id,
      tickMs: clock.tickMs,
      random: secureRandom,
      trusted: trustedHops,
      ranking: ownAddress.hopRanking,
      hopsAt: (tick) => directory.usableHops(tick),
      directoryDigestAt: (tick) => directory.digestAt(tick),
      isOurConnectionUp: (hop) => directory.isFresh && !links.isInterrupted(hop),
    })

    this.#runner = new MachineRunner(this.#machine, (effect) => this.#perform(effect), clock.time)
    links.onHopLeft((hop) => this.#runner.dispatch({ kind: 'hopLeft', hop }))
    directory.onConfirmations((ids) => this.#onMailboxConfirmations(ids))
    closed.addEventListener('abort', () => this.#runner.stop())
    this.#runner.dispatch({ kind: 'wake' })
  }

  /** True if our route can carry messages. */
  get isReady(): boolean {
    return this.#machine.isReady
  }

  /** The hop through which we receive. */
  get deliveryHop(): PeerId | undefined {
    return this.#machine.hopAt('delivery')
  }

  /** Our order of preference among hops. */
  get hopRanking(): readonly PeerId[] {
    return this.#machine.ranking
  }

  /** Returns what the network lacks at present, if anything. */
  checkNetwork(): WaypostError | undefined {
    const obstacle = findObstacle(this.#context.directory, this.#trustedHops)
    this.#hasBeenOnline ||= obstacle === undefined

    return obstacle
  }

  /**
   * Once the network has been large enough, calls wait for it to recover instead, because its
   * counts dip whenever users change hops or the edge restarts.
   */
  throwIfTooFewPeers(): void {
    const obstacle = this.checkNetwork()
    if (obstacle?.code === 'too-few-peers' && !this.#hasBeenOnline) {
      throw obstacle
    }
  }

  /** Returns an error that explains why a call timed out. */
  timeoutError(method: string): WaypostError {
    return this.checkNetwork() ?? noResponseError(method)
  }

  // ---- queueing and confirming ------------------------------------------------------------------

  /**
   * Queues a message or a reply. Resolves to `relay` once the recipient's receipt has arrived, or
   * to `mailbox` once the edge has confirmed that the recipient's mailbox holds it.
   */
  async send(content: PrivateItem, limits: CallOptions): Promise<Via> {
    const { clock, closed } = this.#context
    const { timeoutMs = SEND_TIMEOUT_TICKS * clock.tickMs, signal } = limits

    // A reply has no caller who could try again, so it always waits.
    if (content.kind === 'message') {
      this.throwIfTooFewPeers()
    }

    if (this.#unconfirmed.size >= PRIVATE_OUTBOX_MAX) {
      throw new WaypostError(
        'queue-full',
        `send: ${PRIVATE_OUTBOX_MAX} private messages are already waiting to be delivered`,
      )
    }

    // The item needs no deadline, because we remove it when this call ends.
    const item = this.#createItem(content, Infinity)
    const { promise, resolve } = Promise.withResolvers<Via>()
    this.#unconfirmed.set(item, { confirmationIds: [], resolve })
    this.#runner.dispatch({ kind: 'add', item })

    try {
      const timeoutError = () => this.timeoutError('send')
      const deadline = { timeoutMs, signal, closed, sendsMessage: true, timeoutError }
      return await within('send', deadline, () => promise)
    } finally {
      this.#unconfirmed.delete(item)
      this.#runner.dispatch({ kind: 'remove', item })
    }
  }

  /** Queues a receipt for the message with this id. */
  sendReceipt(to: PrivateAddress, id: Uint8Array): void {
    const { host, clock } = this.#context
    if (this.#unsentReceipts.size >= PRIVATE_OUTBOX_MAX) {
      return host.report.dropped('too-much-held')
    }

    const deadlineMs = clock.time.nowMs() + RECEIPT_LIFETIME_TICKS * clock.tickMs
    const item = this.#createItem({ kind: 'receipt', id, to, data: NO_BYTES }, deadlineMs)
    this.#unsentReceipts.add(item)
    this.#runner.dispatch({ kind: 'add', item })
  }

  /** Whatever we send carries our current address, so a receipt for no message is enough. */
  sendAddressUpdate(to: PrivateAddress): void {
    this.sendReceipt(to, new Uint8Array(BODY_ID_BYTES))
  }

  onReceipt({ from, id }: EnvelopeBody): void {
    for (const [item, { resolve }] of this.#unconfirmed) {
      if (item.to.id === from.id && equalBytes(item.id, id)) {
        resolve('relay')
      }
    }
  }

  /** A mailbox does not know who we are, so the edge publishes its confirmations to everyone. */
  #onMailboxConfirmations(ids: readonly string[]): void {
    for (const { confirmationIds, resolve } of this.#unconfirmed.values()) {
      if (confirmationIds.some((id) => ids.includes(id))) {
        resolve('mailbox')
      }
    }
  }

  #createItem(content: PrivateItem, deadlineMs: number): OutboxItem {
    const getRecipientHop = () => this.#context.addressBook.newest(content.to).deliveryHop
    return { ...content, deadlineMs, getRecipientHop }
  }

  // ---- signs that our route works ---------------------------------------------------------------

  /** Called with the report that our entry hop sends in every tick. */
  onEntryStatus(from: PeerId, status: EntryStatus): void {
    this.#runner.dispatch({ kind: 'entryStatus', from, status })
  }

  isOwnLoop({ kind, id }: EnvelopeBody): boolean {
    return kind === 'loop' && equalBytes(id, this.#loopId)
  }

  onLoopReturned(from: PeerId, { sentAtMs }: EnvelopeBody): void {
    // The sealer dates each cell at the start of its tick, so this is a whole number.
    const sentTick = sentAtMs / this.#context.clock.tickMs
    this.#runner.dispatch({ kind: 'loopReturned', from, sentTick })
  }

  /**
   * Called for each cell from our delivery hop, other than our own loops. A cell without an
   * envelope is empty.
   */
  onCellReceived(from: PeerId, { hasEnvelope }: { readonly hasEnvelope: boolean }): void {
    this.#runner.dispatch({ kind: 'cellReceived', from, hasEnvelope })
  }

  // ---- the machine's effects --------------------------------------------------------------------

  #perform(effect: SenderEffect<OutboxItem>): void {
    switch (effect.kind) {
      case 'sendHello':
        return this.#sendHello(effect.to, effect.end)

      case 'sendCell':
        this.#sendCell(effect).catch(this.#context.host.report.failure('sending a cell'))
        return

      case 'expired':
        this.#unsentReceipts.delete(effect.item)
        return
    }
  }

  /** Tells our entry hop or our delivery hop that we use it. */
  #sendHello(to: PeerId, role: 'entry' | 'delivery'): void {
    const { links, ownAddress } = this.#context

    // This opens the links to both hops, or repairs them.
    const ourHops = [this.#machine.hopAt('entry'), this.#machine.hopAt('delivery')]
    links.linkAsSender(ourHops.filter((hop) => hop !== undefined))

    // Our mailbox's id is derived from the salt. Only the delivery hop may learn it.
    const salt = role === 'delivery' ? ownAddress.mailboxSalt : new Uint8Array(MAILBOX_SALT_BYTES)
    links.send(to, { kind: 'hello', salt })
  }

  async #sendCell(order: CellOrder<OutboxItem>): Promise<void> {
    const { clock, links } = this.#context
    const { tick, sendAtMs, entryHop, middleHop, cargo } = order

    // A receipt is sent only once.
    const carriesItem = cargo !== 'cover' && cargo !== 'loop'
    if (carriesItem && cargo.item.kind === 'receipt') {
      this.#unsentReceipts.delete(cargo.item)
    }

    const box = await this.#sealer.seal(order)
    clock.time.setAlarm(sendAtMs, () =>
      links.send(entryHop, { kind: 'cell', tick, next: middleHop, box }),
    )
  }
}
