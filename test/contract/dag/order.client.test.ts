// Tests that all members of a DAG apply its vertices in one order, which they can prove. It uses real
// clients, real signatures and an edge in workerd.

import { afterAll, beforeAll, expect, it } from 'vitest'
import { openAgreement, type ReadyAgreement } from '../../../client/agreement.ts'
import { verifyVertex } from '../../../client/features/dag/index.ts'
import { agree, type Four, finalsOf, openAll, orderOf } from '../../features/dag/seats.ts'
import { codeOf, openRoom } from '../../support/clients/clients.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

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
    await expect.poll(() => finalsOf(dag).length).toBe(3)
    expect([orderOf(dag), [...dag.data]]).toEqual([orderOf(dags[0]), [['1A', winner]]])
  }

  expect(await codeOf(dags[0].append('the cockpit'))).toBe('rejected')
  await expect(agreements[0].propose('waypost/dag/seats', 1)).rejects.toThrow('reserved')
  expect(decisions).toEqual([])

  const { id } = agreements[0]
  const history = finalsOf(dags[1])
  await Promise.all(clients.map((client) => client.close()))

  for (const { proof, ...vertex } of history) {
    expect(await verifyVertex(proof, id, 'seats')).toEqual(vertex)
  }

  expect(history.map(({ isAccepted }) => isAccepted)).toEqual([true, false, false])
  const proof = history[1]?.proof as Uint8Array
  expect(await codeOf(verifyVertex(proof, id, 'other'))).toBe('unverified')

  // These positions cover the vertex, the append's position, the first result, and the decision.
  const positionAt = 4 + Buffer.from(proof).readUInt32BE(0) + 1
  const resultAt = positionAt + 1 + 4 + 1 + 45 + 2
  for (const at of [0, 5, 16, 3_000, positionAt, resultAt, resultAt + 200, proof.length - 1]) {
    expect(await codeOf(verifyVertex(proof.with(at, (proof[at] as number) ^ 1), id, 'seats'))).toBe(
      'unverified',
    )
  }
})

it('lets two validators decide for members that only append and verify', async () => {
  const { clients, rooms } = await openRoom(edge.url, Array(5).fill({}))
  const members = clients.map(({ id }) => id)
  const validators = members.slice(0, 2)
  const agreements = (await Promise.all(
    rooms.map((room) => openAgreement(room, { members, validators, approve: () => true }).ready),
  )) as Four<ReadyAgreement>
  const [validator, , , member] = agreements

  expect([member.canVote, member.validators.toSorted()]).toEqual([false, validators.toSorted()])
  expect(await codeOf(member.updateMembers(members, { validators: members }))).toBe('not-allowed')
  expect(await codeOf(openAgreement(rooms[0]!, { members }).ready)).toBe('unverified')

  const dags = await openAll(agreements)
  const codes = await Promise.all(dags.slice(2).map((dag) => codeOf(dag.append('1A'))))
  expect(codes.toSorted()).toEqual(['declined', 'declined', 'none'])

  // A new list keeps the validators, and a promoted member can vote.
  await validator.updateMembers(members.slice(0, 4))
  expect(validator.validators.toSorted()).toEqual(validators.toSorted())
  await validator.updateMembers(members, { validators: members.slice(3, 4) })
  await expect.poll(() => member.canVote).toBe(true)

  const { proof } = await dags[0].append('2A')
  expect(await verifyVertex(proof!, member.id, 'seats')).toMatchObject({ author: members[0] })

  for (const dag of dags) {
    await expect.poll(() => orderOf(dag)).toEqual(orderOf(dags[0]))
  }
})
