// Tests how a user chooses its entry hop and its delivery hop.

import { expect, it } from 'vitest'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import type { Hop } from '../../../protocol/experimental/private/directory.ts'
import {
  type ChoicePorts,
  HopChoice,
} from '../../../protocol/experimental/private/sender/hop-choice.ts'

const hop = (id: string, asn = 0, country = ''): Hop => ({
  id: id as PeerId,
  layer: 'delivery',
  asn,
  country,
  users: 0,
})
const ids = (...all: string[]) => all as PeerId[]

function choose(
  hops: readonly Hop[],
  ports: Partial<ChoicePorts> = {},
  entry?: Hop,
  avoided: string[] = [],
) {
  const choice = new HopChoice({
    self: 'self' as PeerId,
    random: Math.random,
    trusted: [],
    ranking: ids('a', 'b', 'c'),
    ...ports,
  })

  choice.update(hops, 0)

  for (const id of ids(...avoided)) {
    choice.avoid(id, 10)
  }

  return choice.choose('delivery', hops, entry)?.id
}

it('prefers a trusted hop, then the hop that has been known longest, and otherwise picks one at random', () => {
  const hops = [hop('new'), hop('c'), hop('b')]
  expect([
    choose(hops, { trusted: ids('new') }),
    choose(hops),
    choose(hops, {}, undefined, ['b']),
  ]).toEqual(['new', 'b', 'c'])

  expect(new Set(Array.from({ length: 200 }, () => choose(hops, { ranking: [] }))).size).toBe(3)
})

it('never picks the client itself, or a hop in the same autonomous system as the hop at the other end of the route', () => {
  expect(choose([hop('self'), hop('a', 7)], {}, hop('entry', 7))).toBeUndefined()
})

it('prefers a delivery hop in a different country from the entry hop', () => {
  const entry = hop('entry', 1, 'DE')
  expect([
    choose([hop('a', 2, 'DE'), hop('b', 3, 'FR')], {}, entry),
    choose([hop('a', 2, 'DE')], {}, entry),
  ]).toEqual(['b', 'a'])
})
