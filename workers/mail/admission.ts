// Finds the mailbox of a request, and declares who may use it. The pass of an owner has the mailbox id as
// its subject. Senders need no pass, because each envelope has its own proof.

import { audienceOf } from '../../protocol/core/admission/audience.ts'
import type { Payer } from '../../protocol/core/edge/budget/budget.ts'
import { parsePeerId } from '../../protocol/core/identity/peer-id.ts'
import type { ListedDevice } from '../../protocol/mail/mailbox/device-list.ts'
import { mailboxObjectName } from '../../protocol/mail/mailbox/object-name.ts'
import type {
  AccessRules,
  PrekeyDraw,
  PrekeyDrawResult,
  PutOutcome,
  StoredEnvelope,
} from '../../protocol/mail/mailbox/types.ts'
import { passCheck } from '../core/admission-context.ts'
import { payerOf } from '../core/budget.ts'
import type { EdgeContext, Env, LeaseStub, Namespace, PeerAccess } from '../core/feature.ts'
import { refuse } from '../core/refusal.ts'
import { described, networkName, peerId } from '../core/schema.ts'

/** The mailbox object, by the methods that the Worker calls. */
export interface MailboxStub extends LeaseStub {
  fetch(request: Request): Promise<Response>
  /** `id` is undefined if the envelope was refused before it was hashed. */
  put(
    audience: Uint8Array,
    request: Uint8Array,
    address: string | undefined,
    payer: Payer,
  ): Promise<{ readonly outcome: PutOutcome; readonly id: Uint8Array | undefined }>
  /** Returns undefined if the cursor is invalid. */
  page(
    cursor: Uint8Array | undefined,
    limit: number,
    payer: Payer,
  ): Promise<
    | {
        readonly envelopes: readonly Pick<StoredEnvelope, 'id' | 'priority' | 'hour' | 'envelope'>[]
        readonly cursor: Uint8Array
        readonly more: boolean
      }
    | undefined
  >
  /** Returns how many of them existed, or undefined if they could not be deleted now. */
  deleteEnvelopes(ids: readonly Uint8Array[]): Promise<number | undefined>
  /** Returns how many one-time prekeys are left. */
  publish(publication: Uint8Array, payer: Payer): Promise<number>
  opened(): Promise<boolean>
  /** Returns undefined if the mailbox does not exist. */
  draw(request: PrekeyDraw): Promise<PrekeyDrawResult | undefined>
  setAccess(rules: AccessRules, payer: Payer): Promise<void>
  devices(): Promise<readonly ListedDevice[]>
  addDevice(id: string, payer: Payer): Promise<{ readonly slot: number; readonly hasEvicted: boolean }>
  deletePrekeys(): Promise<void>
  requestFeature(feature: string, question: unknown): Promise<unknown>
}

export const mailboxQuery = {
  network: networkName,
  device: described("One of the owner's devices. Default: the first", peerId),
}

export const OWNER: PeerAccess = { right: 'mail', owner: (c) => parsePeerId(c.req.param('id') ?? '') }
export const SENDER: PeerAccess = { right: 'mail', anonymous: true }

interface Bindings extends Env {
  readonly MAILBOXES: Namespace<MailboxStub>
}

/** The mailbox that a request addresses. It may not exist yet. */
export interface AddressedMailbox {
  readonly network: string
  readonly id: Uint8Array
  readonly stub: MailboxStub
}

export function mailboxOf(c: EdgeContext, slot = 0): AddressedMailbox {
  const network = c.get('network')
  const id = parsePeerId(c.req.param('id') ?? '')
  return { network, id, stub: (c.env as Bindings).MAILBOXES.getByName(mailboxObjectName(network, id, slot)) }
}

/** Returns the mailbox object of the device that the request names, or undefined if the owner has no such device. */
export async function deviceMailbox(c: EdgeContext): Promise<MailboxStub | undefined> {
  const { stub } = mailboxOf(c)
  const device = c.req.query('device')
  if (device === undefined) return stub
  const slot = (await stub.devices()).findIndex(({ id }) => id === device)
  return slot < 0 ? undefined : mailboxOf(c, slot).stub
}

/** Like `deviceMailbox`, but adds a new device. Call this only for the owner. */
export async function registerDevice(c: EdgeContext): Promise<MailboxStub | undefined> {
  const device = c.req.query('device')
  if (device === undefined) return deviceMailbox(c)
  const { slot, hasEvicted } = await mailboxOf(c).stub.addDevice(device, await payerOf(c))
  const { stub } = mailboxOf(c, slot)
  // The new device cannot decrypt messages for the prekeys of the evicted one.
  if (hasEvicted) await stub.deletePrekeys()
  return stub
}

export function refuseUnknownDevice(c: EdgeContext): Response {
  return refuse(c, 404, 'no-such-mailbox', 'the owner has no such device; see GET /v1/mailboxes/:id/devices')
}

/** Returns the open mailbox of the caller's device, or the refusal. */
export async function ownMailbox(c: EdgeContext): Promise<MailboxStub | Response> {
  const stub = await deviceMailbox(c)
  return stub !== undefined && (await stub.opened()) ? stub : refuseUnknownDevice(c)
}

/** Returns the hash of this origin and network. A sender's proof of work must be made for it. */
export async function proofOfWorkAudience(c: EdgeContext): Promise<Uint8Array> {
  const { hash } = await passCheck(c.env)
  return audienceOf(hash, new URL(c.req.url).origin, c.get('network'))
}
