// Tests what a reconnecting member can infer from the room's record of departures. test/sim/clients
// checks the resulting `missed` events.

import { expect, it } from 'vitest'
import { knowsAllDeparted } from '../../../protocol/core/room/departures.ts'
import type { WelcomeFrame } from '../../../protocol/core/wire/frames.ts'
import { Person, Room } from './server/members.ts'

const welcomeOf = (person: Person) => person.hears('welcome').at(-1) as WelcomeFrame

it('the room reports to a reconnecting member that someone joined and left meanwhile, even after hibernating', () => {
  const room = new Room()
  const alice = new Person('alice').joins(room)
  const { departures } = welcomeOf(alice)
  const visitor = new Person('visitor').joins(room)
  visitor.closes()
  room.host.evict()
  const welcome = welcomeOf(alice.resumes(room))
  expect(knowsAllDeparted(welcome, departures, [alice])).toBe(false)
  expect(knowsAllDeparted(welcome, departures, [alice, visitor])).toBe(true)
})

it.each([
  ['can confirm that no unknown member has left, as long as it has stayed awake', false],
  ['cannot confirm that no unknown member has left once it has hibernated', true],
])('an empty room %s', (_, hibernates) => {
  const room = new Room()
  const alice = new Person('alice').joins(room)
  const { departures } = welcomeOf(alice)
  alice.closes()
  room.nowMs += 10_000
  if (hibernates) room.host.evict()
  expect(knowsAllDeparted(welcomeOf(alice.resumes(room)), departures, [alice])).toBe(!hibernates)
})
