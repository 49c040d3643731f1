// Tests the DAG with real clients, real signatures and an edge in workerd.

import { afterAll, beforeAll, expect, it } from 'vitest'
import { agreementAccessOf } from '../../client/agreement/access.ts'
import { hostOf } from '../../client/core/index.ts'
import { verifyVertex } from '../../client/dag/index.ts'
import { signVertex } from '../../protocol/agreement/crypto/signatures.ts'
import { concat, utf8 } from '../../protocol/core/base/bytes.ts'
import { encodeCbor } from '../../protocol/core/base/cbor.ts'
import { encode } from '../../protocol/core/base/codec.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import { CONTENT, MESSAGE, scopeOf } from '../../protocol/dag/crypto/wire.ts'
import { codeOf } from '../support/clients.ts'
import { LocalEdge } from '../support/local-edge.ts'
import { agree, openAll, orderOf } from './seats.ts'

let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start({ vars: { AGREEMENT_ROOMS: '*' } })
})
afterAll(() => edge.stop())

it('settles a conflict in the same way for all members, with proofs that verify offline', async () => {
  const { clients, agreements } = await agree(3, edge.url)
  const decisions: unknown[] = []
  agreements[0].on('decision', (decision) => decisions.push(decision))
  const dags = await openAll(agreements)
  const codes = await Promise.all(dags.map((dag) => codeOf(dag.append('1A'))))
  expect(codes.toSorted()).toEqual(['declined', 'declined', 'none'])
  const winner = clients[codes.indexOf('none')]?.id
  for (const dag of dags) {
    await expect.poll(() => dag.history().length).toBe(3)
    expect([orderOf(dag), [...dag.data]]).toEqual([orderOf(dags[0]), [['1A', winner]]])
  }
  expect(await codeOf(dags[0].append('the cockpit'))).toBe('rejected')
  await expect(agreements[0].propose('waypost/dag/seats', 1)).rejects.toThrow('reserved')
  expect(decisions).toEqual([])

  const { id } = agreements[0]
  const history = dags[1].history()
  await Promise.all(clients.map((client) => client.close()))
  for (const { proof, ...vertex } of history)
    expect(await verifyVertex(proof, id, 'seats')).toEqual(vertex)
  expect(history.map(({ isAccepted }) => isAccepted)).toEqual([true, false, false])
  const proof = history[1]?.proof as Uint8Array
  expect(await codeOf(verifyVertex(proof, id, 'other'))).toBe('unverified')
  // These positions cover the vertex, its first outcome flag, and the decision.
  const flagAt = 4 + Buffer.from(proof).readUInt32BE(0) + 4 + 1 + 45
  for (const at of [0, 5, 16, 3_000, flagAt, flagAt + 200, proof.length - 1])
    expect(await codeOf(verifyVertex(proof.with(at, (proof[at] as number) ^ 1), id, 'seats'))).toBe(
      'unverified',
    )
})

it('ignores the forged and invalid vertices of a member, and its proposals of junk', async () => {
  const { clients, agreements } = await agree(4, edge.url)
  const dags = await openAll(agreements.slice(0, 3))
  const host = hostOf(clients[3], 'dag')
  const scope = scopeOf(agreements[3].id, 'seats')
  const sign = (seat: string, agreement = scope) => {
    const value = encode(CONTENT, { parents: [], value: encodeCbor([seat], 'value') })
    return signVertex(host.suite.hash, host.self.key, {
      agreement,
      seen: 0,
      timeMs: 0,
      key: 'dag',
      value,
    })
  }
  const vertices = [
    await sign('the cockpit'),
    await sign('1A', scopeOf(agreements[3].id, 'other')),
    await sign('4A').then((vertex) => ({ bytes: vertex.bytes.with(40, 1) })),
    await sign('2A'),
  ]
  const access = agreementAccessOf(agreements[3], 'test')
  let isDecided = false
  for (const key of ['waypost/dag/seats', 'waypost/dag/unopened'])
    access.propose(key, Uint8Array.of(1), host.signal).then(
      () => (isDecided = true),
      () => {},
    )
  for (const vertex of vertices)
    await host.send(
      clients[0].id as PeerId,
      concat([utf8(scope), encode(MESSAGE, { kind: 'vertices', vertices: [vertex.bytes] })]),
    )
  await dags[1].append('3A')
  for (const dag of dags) await expect.poll(() => [...dag.data.keys()].sort()).toEqual(['2A', '3A'])
  expect(isDecided).toBe(false)
})
