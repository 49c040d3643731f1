// A DAG of seat reservations, which the tests with real clients share.

import { openAgreement, type ReadyAgreement } from '../../../client/features/agreement/index.ts'
import type { Dag, DagOptions } from '../../../client/features/dag/api.ts'
import { openDag } from '../../../client/features/dag/index.ts'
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

export const openAll = (agreements: readonly ReadyAgreement[]) =>
  Promise.all(agreements.map((each) => openDag(each, 'seats', SEATS).ready)) as Promise<
    Four<Dag<string, string>>
  >
export const orderOf = (dag: Pick<Dag, 'history'>) => dag.history().map(({ id }) => id)
