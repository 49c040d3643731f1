// Helpers for the handshake tests, which involve two peers that connect and an attacker between
// them.

import type { Suite } from '../../../../protocol/core/crypto/suite.ts'
import { identityFromSeed, type Signer } from '../../../../protocol/core/identity/keys.ts'
import type {
  Binding,
  RelayBinding,
} from '../../../../protocol/core/session/handshake/channel-binding.ts'
import {
  Initiator,
  type InitiatorOptions,
} from '../../../../protocol/core/session/handshake/initiator.ts'
import {
  Responder,
  type ResponderOptions,
} from '../../../../protocol/core/session/handshake/responder.ts'
import type { Session } from '../../../../protocol/core/session/handshake/session.ts'

export const NOW = 1_800_000_000_000

export const RELAY: RelayBinding = {
  kind: 'relay',
  network: 'demo',
  room: 'lobby',
  initiator: { address: 0x0001_abcd, session: new Uint8Array(16).fill(0xa1) },
  responder: { address: 0x0002_ef01, session: new Uint8Array(16).fill(0xb0) },
}

export const DTLS: Binding = {
  kind: 'dtls',
  initiator: new Uint8Array(32).fill(0x11),
  responder: new Uint8Array(32).fill(0x22),
}

export function identityNo(suite: Suite, number: number): Promise<Signer> {
  return identityFromSeed(suite, new Uint8Array(32).fill(number))
}

export interface Cast {
  /** The initiator. */
  readonly alice: Signer
  /** The responder. */
  readonly bob: Signer
  /** An attacker with an identity of its own. */
  readonly mallory: Signer
}

export async function cast(suite: Suite): Promise<Cast> {
  const [alice, bob, mallory] = await Promise.all(
    [1, 2, 3].map((number) => identityNo(suite, number)),
  )
  return { alice, bob, mallory } as Cast
}

export const dial = (
  suite: Suite,
  from: Signer,
  to: Signer,
  more: Partial<InitiatorOptions> = {},
) => Initiator.start(suite, { identity: from, peer: to.id, binding: RELAY, ...more })

export const listen = (suite: Suite, identity: Signer, more: Partial<ResponderOptions> = {}) =>
  Responder.listen(suite, { identity, binding: RELAY, ...more })

export async function answerM1(responder: Responder, m1: Uint8Array): Promise<Uint8Array> {
  const answer = await responder.receive(m1)
  if (answer.kind !== 'answer') {
    throw new Error(`expected an M2, but got ${JSON.stringify(answer)}`)
  }

  return answer.m2
}

export interface CompletedHandshake {
  readonly m1: Uint8Array
  readonly m2: Uint8Array
  readonly m3: Uint8Array
  readonly alices: Session
  readonly bobs: Session
}

export async function meet(
  initiator: Initiator,
  responder: Responder,
): Promise<CompletedHandshake> {
  const m2 = await answerM1(responder, initiator.m1)
  const result = await initiator.receive(m2)
  if (result.kind !== 'established') {
    throw new Error(`expected an M3, but got ${JSON.stringify(result)}`)
  }

  const done = await responder.receive(result.m3)
  if (done.kind !== 'established') {
    throw new Error(`expected a session, but got ${JSON.stringify(done)}`)
  }

  return { m1: initiator.m1, m2, m3: result.m3, alices: result.session, bobs: done.session }
}

export function flipped(bytes: Uint8Array, bit: number): Uint8Array {
  const copy = bytes.slice()
  copy[bit >> 3] = (copy[bit >> 3] ?? 0) ^ (1 << (bit & 7))
  return copy
}

export function patched(bytes: Uint8Array, at: number, part: Uint8Array): Uint8Array {
  const copy = bytes.slice()
  copy.set(part, at)
  return copy
}

export const drop = (reason: string) => ({ kind: 'drop', reason })
