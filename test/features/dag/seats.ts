// A DAG of seat reservations, which the tests with real clients share.

import { openAgreement, type ReadyAgreement } from '../../../client/agreement.ts'
import {
  type Dag,
  type DagOptions,
  type FinalVertex,
  openDag,
} from '../../../client/features/dag/index.ts'
import type { ReadyWaypost } from '../../../client/index.ts'
import { openRoom } from '../../support/clients/clients.ts'

export type Four<Item> = [Item, Item, Item, Item]

export const SEATS: DagOptions<string, string> = {
  validate: ({ value }) => /^\d+[A-F]$/.test(value),
  apply: ({ author, value }, data) => !data.has(value) && Boolean(data.set(value, author)),
}

export async function agree(count: number, url: string) {
  const { name, clients, rooms } = await openRoom(url, Array(count).fill({}))
  const members = clients.map(({ id }) => id)
  const agreements = await Promise.all(rooms.map((room) => openAgreement(room, { members }).ready))

  return {
    name,
    clients: clients as Four<ReadyWaypost>,
    agreements: agreements as Four<ReadyAgreement>,
  }
}

/** The `final` events of each DAG that `openAll` has opened. */
const finalVertices = new WeakMap<object, FinalVertex<string>[]>()

function openSeats(agreement: ReadyAgreement) {
  const dag = openDag(agreement, 'seats', SEATS)
  const finals: FinalVertex<string>[] = []
  finalVertices.set(dag, finals)
  dag.on('final', (vertex) => finals.push(vertex))

  return dag.ready
}

export const openAll = (agreements: readonly ReadyAgreement[]) =>
  Promise.all(agreements.map(openSeats)) as Promise<Four<Dag<string, string>>>

export const finalsOf = (dag: object) => finalVertices.get(dag)!
export const orderOf = (dag: object) => finalsOf(dag).map(({ id }) => id)

/** Counts the `vertex` events from now on. */
export function countVertices(dag: Pick<Dag, 'on'>): () => number {
  let count = 0
  dag.on('vertex', () => count++)

  return () => count
}
