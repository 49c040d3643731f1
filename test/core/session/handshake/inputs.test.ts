// Tests how a handshake treats its inputs: buffers that the caller reuses, invalid keys, and
// channel bindings at their limits.

import { expect, it } from 'vitest'
import { SIZES } from '../../../../protocol/core/crypto/suite.ts'
import {
  encodeBinding,
  type RelayBinding,
} from '../../../../protocol/core/session/handshake/channel-binding.ts'
import { LENGTH, PREFIX_BYTES } from '../../../../protocol/core/session/handshake/layout.ts'
import { suiteOf } from '../../crypto/suites.ts'
import { answerM1, cast, dial, drop, listen, patched, RELAY } from './peer-pair.ts'

const suite = await suiteOf('native')
const { alice, bob } = await cast(suite)

/** Passes a copy of the bytes, and overwrites that copy as soon as the call returns. */
function reusing<Result>(bytes: Uint8Array, use: (buffer: Uint8Array) => Result): Result {
  const buffer = bytes.slice()
  const result = use(buffer)
  buffer.fill(0)

  return result
}

it('a caller may reuse its buffers', async () => {
  const id = bob.id.slice()
  const [initiator, responder] = [
    await dial(suite, alice, { ...bob, id }),
    await listen(suite, bob),
  ]
  id.fill(0)
  const m2 = await reusing(initiator.m1, (bytes) => answerM1(responder, bytes))
  expect(await answerM1(responder, initiator.m1)).toEqual(m2)
  expect(await reusing(m2, (bytes) => initiator.receive(bytes))).toMatchObject({
    session: { peer: bob.id },
  })
  expect(await initiator.receive(m2)).toMatchObject({ kind: 'again' })
})

it('a curve point of small order is dropped, and the handshake can still finish', async () => {
  const [initiator, responder] = [await dial(suite, alice, bob), await listen(suite, bob)]
  const zero = new Uint8Array(32)
  expect(await responder.receive(patched(initiator.m1, LENGTH.m1 - 32, zero))).toEqual(
    drop('not-a-key'),
  )
  const m2 = await answerM1(responder, initiator.m1)
  expect(await initiator.receive(patched(m2, PREFIX_BYTES.m2 - 32, zero))).toEqual(
    drop('not-a-key'),
  )
  expect(await initiator.receive(m2)).toMatchObject({ kind: 'established' })
  initiator.close()
  expect(await initiator.receive(m2)).toEqual(drop('unexpected'))
})

it('only the first of two concurrent M3s yields a session', async () => {
  const [initiator, responder] = [await dial(suite, alice, bob), await listen(suite, bob)]
  const answer = await initiator.receive(await answerM1(responder, initiator.m1))
  if (answer.kind !== 'established') {
    throw new Error('the initiator dropped M2')
  }

  const results = await Promise.all([responder.receive(answer.m3), responder.receive(answer.m3)])
  expect(results.filter(({ kind }) => kind !== 'established')).toEqual([drop('unexpected')])
})

it('a failure to hash the transcript is reported by receive(), and is not an unhandled rejection', async () => {
  const sha256: typeof suite.hash.sha256 = (...parts) =>
    parts.length === 3 ? Promise.reject(new Error('no hash')) : suite.hash.sha256(...parts)
  const initiator = await dial({ ...suite, hash: { ...suite.hash, sha256 } }, alice, bob)
  const m2 = await answerM1(await listen(suite, bob), initiator.m1)
  await expect(initiator.receive(m2)).rejects.toThrow('no hash')
})

it('a relay binding accepts only values that its encoding can distinguish', async () => {
  const encode = (change: Partial<RelayBinding>) =>
    encodeBinding(suite.hash, { ...RELAY, ...change })
  const at = (address: number, length = 16) => ({
    initiator: { address, session: new Uint8Array(length) },
  })
  for (const valid of [{ room: 'x'.repeat(0xffff) }, at(0), at(2 ** 32 - 1)]) {
    expect(await encode(valid)).toHaveLength(2 + SIZES.hash)
  }

  await expect(encode({ room: 'x'.repeat(0x1_0000) })).rejects.toThrow('invalid name')

  for (const address of [-1, 0.5, 2 ** 32]) {
    await expect(encode(at(address))).rejects.toThrow('invalid address')
  }

  await expect(encode(at(1, 15))).rejects.toThrow('invalid session')
})
