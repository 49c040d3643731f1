// Tests the DAG with real clients, real signatures and an edge in workerd.

import { afterAll, beforeAll, expect, it } from 'vitest'
import { getOpenAgreement } from '../../../client/features/agreement/access.ts'
import { openAgreement, type ReadyAgreement } from '../../../client/features/agreement/index.ts'
import { getFeatureHost } from '../../../client/host/index.ts'
import { concat, utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { encodeCbor } from '../../../protocol/core/base/formats/cbor.ts'
import { encode } from '../../../protocol/core/base/formats/codec.ts'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import { signProposal } from '../../../protocol/features/agreement/crypto/signatures.ts'
import { CONTENT, deriveScope, MESSAGE } from '../../../protocol/features/dag/crypto/wire.ts'
import { openRoom } from '../../support/clients/clients.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'
import { appendIdOf } from './append-ids.ts'
import { agree, type Four, openAll } from './seats.ts'

let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start({ vars: { AGREEMENT_ROOMS: '*' } })
})
afterAll(() => edge.stop())

it('ignores the forged and invalid vertices of a member, and its proposals of junk', async () => {
  const { clients, agreements } = await agree(4, edge.url)
  const dags = await openAll(agreements.slice(0, 3))
  const host = getFeatureHost(clients[3], 'dag')
  const scope = deriveScope(agreements[3].id, 'seats')
  const announced: string[] = []
  dags[0].on('vertex', ({ value }) => announced.push(value))

  const sign = (seats: string, agreement = scope) => {
    const appends = seats
      .split(', ')
      .map((seat, index) => ({ appendId: appendIdOf(index), value: encodeCbor([seat], 'value') }))
    const value = encode(CONTENT, { parents: [], appends })
    return signProposal(host.suite.hash, host.self.key, {
      agreement,
      seen: 0,
      timeMs: 0,
      key: 'dag',
      value,
    })
  }

  const vertices = [
    await sign('the cockpit'),
    await sign('1A', deriveScope(agreements[3].id, 'other')),
    await sign('4A').then((vertex) => ({ bytes: vertex.bytes.with(40, 1) })),
    await sign('the cockpit, 2A'),
  ]

  const access = getOpenAgreement(agreements[3], 'test').getAccess()
  let isDecided = false

  for (const key of ['waypost/dag/seats', 'waypost/dag/unopened']) {
    access.propose(key, Uint8Array.of(1), host.signal).then(
      () => (isDecided = true),
      () => {},
    )
  }

  for (const vertex of vertices) {
    await host.peers.send(
      clients[0].id as PeerId,
      concat([utf8(scope), encode(MESSAGE, { kind: 'vertices', vertices: [vertex.bytes] })]),
    )
  }

  await dags[1].append('3A')

  for (const dag of dags) {
    await expect.poll(() => [...dag.data.keys()].sort()).toEqual(['2A', '3A'])
  }

  expect([isDecided, announced.toSorted()]).toEqual([false, ['2A', '3A']])
})

it('shows a promoted member the open proposals, which went only to the validators', async () => {
  const { clients, rooms } = await openRoom(edge.url, [{}, {}, {}])
  const members = clients.map(({ id }) => id)
  const [proposer, undecided, promoted] = members as Four<string>
  const never = new Promise<boolean>(() => {})

  const [agreement] = (await Promise.all(
    rooms.map(
      (room, at) =>
        openAgreement(room, {
          members,
          validators: [proposer, undecided],
          approve: ({ key }) => (members[at] === undecided && key === 'colour' ? never : true),
        }).ready,
    ),
  )) as Four<ReadyAgreement>

  const decision = agreement.propose('colour', 'red')
  await agreement.updateMembers(members, { validators: [proposer, promoted] })
  expect(await decision).toMatchObject({ value: 'red' })
})
