// Tests that an application can reconstruct the graph of a DAG from its events, both before and
// after the vertices are final.

import { expect, it } from 'vitest'
import type { Vertex } from '../../../client/features/dag/index.ts'
import { type Sdk, SECOND, startTeam } from '../../sim/clients/team.ts'
import type * as Dags from './sdk.ts'

/** Returns the values of each vertex's parents, by its own value. */
function edgesOf(vertices: readonly Vertex<string>[]) {
  const values = new Map(vertices.map(({ vertexId, value }) => [vertexId, value]))
  return Object.fromEntries(
    vertices.map(({ value, parents }) => [value, parents.map((id) => values.get(id)).sort()]),
  )
}

it('names the parents of pending and final vertices, in the same way for all members', async () => {
  const team = await startTeam({
    vars: { FEATURES: '*', AGREEMENT_ROOMS: 'board' },
    entries: ['test/contract/dag/sdk.ts'],
  })
  const sdk = team.sdk as Sdk & typeof Dags
  const tabs = [await team.device('ada').open(), await team.device('bob').open()] as const
  const members: string[] = []
  for (const tab of tabs) {
    await tab.run((waypost) => waypost.room('board').ready)
    members.push(tab.waypost.id)
  }

  const open = (tab: (typeof tabs)[number]) =>
    tab.run((waypost) => {
      const agreement = sdk.openAgreement(waypost.room('board'), { members })
      agreement.on('problem', () => {})

      const dag = sdk.openDag<string>(agreement, 'graph', { batchMs: 20 * SECOND })
      const pending: Vertex<string>[] = []
      const final: Vertex<string>[] = []
      dag.on('vertex', (vertex) => pending.push(vertex))
      dag.on('final', (vertex) => final.push(vertex))

      const append = (value: string) => tab.start(() => dag.append(value))
      return { pending, final, append }
    })

  const [ada, bob] = [await open(tabs[0]), await open(tabs[1])]
  await team.advance(5 * SECOND)

  // The first append is final at once. The next batch is then collected for `batchMs`.
  ada.append('root')
  await team.advance(SECOND)

  // Neither author knows of the other's vertex when both append at once.
  ada.append('left')
  bob.append('right')
  await team.advance(2 * SECOND)
  bob.append('merge')
  await team.advance(SECOND)

  const diamond = { root: [], left: ['root'], right: ['root'], merge: ['left', 'right'] }
  expect([edgesOf(ada.pending), edgesOf(bob.pending)]).toEqual([diamond, diamond])
  expect(ada.final).toHaveLength(1)

  await team.until(() => ada.final.length === 4 && bob.final.length === 4)
  expect([edgesOf(ada.final), edgesOf(bob.final)]).toEqual([diamond, diamond])

  // A pending vertex at one member can name one that became final at another.
  ada.append('next')
  await team.advance(SECOND)
  expect(edgesOf([...ada.final, ...bob.pending.slice(4)])).toEqual({ ...diamond, next: ['merge'] })
})
