// Encrypts the content of a *cell*, the fixed-size packet that a sender on private routes sends at
// a fixed rate. The content is an *envelope* for the recipient, or nothing (cover traffic). It is
// wrapped in two *boxes*, one for each of the last two hops of the route.

import { NO_BYTES } from '../../../protocol/core/base/units.ts'
import { parsePeerId } from '../../../protocol/core/identity/peer-id-codec.ts'
import type { PrivateAddress } from '../../../protocol/experimental/private/address.ts'
import { type Payload, sealBoxes } from '../../../protocol/experimental/private/crypto/boxes.ts'
import {
  type EnvelopeBody,
  sealPrivateEnvelope,
} from '../../../protocol/experimental/private/crypto/envelope.ts'
import { confirmationId } from '../../../protocol/experimental/private/crypto/mailbox-id.ts'
import type {
  CellOrder,
  ItemCargo,
  ItemKind,
} from '../../../protocol/experimental/private/sender/types.ts'
import {
  accessMac,
  envelopeHash,
  toEnvelopeId,
  utcDayNumber,
} from '../../../protocol/mail/crypto/put-proof.ts'
import { MAIL_TTL_MS } from '../../../protocol/mail/limits.ts'
import { encodePutRequest } from '../../../protocol/mail/put-request.ts'
import type { RoutesContext } from './context.ts'

const COVER: Payload = { kind: 'cover' }

/** A message, the reply to a request, or a receipt that confirms either of those. */
export interface PrivateItem {
  readonly kind: ItemKind
  readonly id: Uint8Array
  readonly to: PrivateAddress
  readonly data: Uint8Array
}

interface SealerOptions {
  /** Marks the envelopes that we send to ourselves in order to test the route. */
  readonly loopId: Uint8Array
  /** The edge will publish `confirmationId` once this copy of the item is in the mailbox. */
  onSealedForMailbox(item: PrivateItem, confirmationId: string): void
}

export class CellSealer {
  readonly #context: RoutesContext
  readonly #options: SealerOptions

  constructor(context: RoutesContext, options: SealerOptions) {
    this.#context = context
    this.#options = options
  }

  /** Resolves to the outer box. */
  async seal(order: CellOrder<PrivateItem>): Promise<Uint8Array> {
    const { host, directory } = this.#context
    const { tick, middleHop, deliveryHop } = order

    // Routes use only hops that have a key for this tick, and the directory has tested each key. So
    // neither of the errors below is expected.
    const middleKey = directory.findKey(middleHop, tick)
    const deliveryKey = directory.findKey(deliveryHop, tick)
    if (middleKey === undefined || deliveryKey === undefined) {
      throw new Error('a hop of the route has no key')
    }

    // If the content cannot be sealed, we send cover, because an observer would notice a gap.
    const payload = await this.#sealCargo(order).catch(host.report.failure('sealing a message'))
    const route = { tick, middleKey, deliveryHop, deliveryKey }
    const box = await sealBoxes(host.suite, route, payload ?? COVER)
    if (box === undefined) {
      throw new Error('a hop of the route has an invalid key')
    }

    return box
  }

  async #sealCargo({ tick, cargo }: CellOrder<PrivateItem>): Promise<Payload> {
    const sentAtMs = tick * this.#context.clock.tickMs

    // Every envelope carries our own address, so we can send none before we have one.
    const from = this.#context.ownAddress.current
    if (cargo === 'cover' || from === undefined) {
      return COVER
    }

    if (cargo === 'loop') {
      const { loopId } = this.#options
      const body = { kind: 'loop', id: loopId, sentAtMs, from, data: NO_BYTES } as const
      return this.#sealForRecipient(from, body)
    }

    return this.#sealItem(cargo, from, sentAtMs)
  }

  #sealItem(
    { item, destination }: ItemCargo<PrivateItem>,
    from: PrivateAddress,
    sentAtMs: number,
  ): Promise<Payload> {
    const to = this.#context.addressBook.newest(item.to)

    // In its envelope, the reply to a request looks like any other message.
    const kind = item.kind === 'reply' ? 'message' : item.kind
    const body = { kind, id: item.id, sentAtMs, from, data: item.data }

    return destination === 'recipient'
      ? this.#sealForRecipient(to, body)
      : this.#sealForMailbox(to, body, item)
  }

  async #sealForRecipient(to: PrivateAddress, body: EnvelopeBody): Promise<Payload> {
    // The delivery hop knows its users only by the ids of their mailboxes.
    return { kind: 'handOver', mailbox: to.mailbox, envelope: await this.#sealEnvelope(to, body) }
  }

  async #sealForMailbox(
    to: PrivateAddress,
    body: EnvelopeBody,
    item: PrivateItem,
  ): Promise<Payload> {
    const { hash } = this.#context.host.suite
    const envelope = await this.#sealEnvelope(to, body)
    const digest = await envelopeHash(hash, envelope)
    const expectedId = await confirmationId(hash, to.mailbox, toEnvelopeId(digest))
    this.#options.onSealedForMailbox(item, expectedId)

    // The mailbox wants proof that we know the access key from the recipient's address.
    const day = utcDayNumber(body.sentAtMs)
    const mac = await accessMac(hash, to.accessKey, parsePeerId(to.mailbox), day, digest)
    const proof = { kind: 'access', day, mac } as const

    const ttlS = MAIL_TTL_MS / 1_000
    const putBody = encodePutRequest({ priority: 'normal', ttlS, proof, envelope })
    return { kind: 'store', mailbox: to.mailbox, putBody }
  }

  async #sealEnvelope(to: PrivateAddress, body: EnvelopeBody): Promise<Uint8Array> {
    const { suite, self } = this.#context.host
    const envelope = await sealPrivateEnvelope(suite, self.key, to, body)
    if (envelope === undefined) {
      throw new RangeError(`the address of ${to.id} has an invalid public key`)
    }

    return envelope
  }
}
