// Tests games whose tabs differ: in their rights, in their rules, or in whether they want to play.

import { expect, it, onTestFinished, vi } from 'vitest'
import { errorCode, SECOND, startTeam, type TabOptions, type Team } from '../../sim/clients/team.ts'

interface State {
  count: number
  endsAt?: number | undefined
  log?: string[]
}

interface Visit extends TabOptions {
  readonly first?: State
  readonly watch?: boolean
  /** Publishes `endsAt` in the lobby. */
  readonly publishes?: boolean
}

const PASSWORD = { password: 'secret' }

async function enter(team: Team, userId: string, visit: Visit = {}) {
  const { first = { count: 0, endsAt: 1 }, watch = false, publishes, ...tabOptions } = visit
  const tab = await team.device(userId).open(tabOptions)
  const room = await tab.run((waypost) => waypost.room('game', PASSWORD).ready)
  const lobby = await tab.run(
    (waypost) => team.sdk.openDocument(waypost.room('lobby', PASSWORD)).ready,
  )

  const publish = { document: lobby, name: 'ends', select: (state: State) => state.endsAt }
  const game = await tab.run(() =>
    team.sdk.joinGame(room, {
      seats: 2,
      initial: () => first,
      moves: {
        note: (state, word: string) => state.log?.push(word),
        stop: (state) => delete state.endsAt,
      },
      ...(watch && { watch }),
      ...(publishes && { publish }),
    }),
  )

  const seated = () => game.seats.map((seat) => seat?.player).join()
  const published = () => team.sdk.hostMap(lobby, 'ends').entries()
  return { tab, room, game, publish, seated, published }
}

function watchConsole() {
  const spy = vi.spyOn(console, 'error').mockImplementation(() => {})
  onTestFinished(() => spy.mockRestore())

  return () => spy.mock.calls.map(String)
}

/** Someone who may write has to create a password-protected document. */
async function startEmptyRooms() {
  const team = await startTeam()
  const tab = await team.device('owner').open()

  for (const room of ['game', 'lobby']) {
    await tab.run(async (waypost) =>
      (await team.sdk.openDocument(waypost.room(room, PASSWORD)).ready).sync(),
    )
  }

  await tab.close()
  return team
}

it("shows a read-only tab its own first state, until a host's arrives", async () => {
  const team = await startEmptyRooms()
  const eve = await enter(team, 'eve', { access: { readOnly: ['game'] }, first: { count: 7 } })
  expect(eve.game.state).toEqual({ count: 7 })

  const events: string[] = []
  eve.game.on('change', () => events.push('change'))
  eve.game.on('rollback', () => events.push('rollback'))

  const ada = await enter(team, 'ada')
  await team.advance(5 * SECOND)
  expect([ada.game.state.count, eve.game.state.count, eve.seated()]).toEqual([0, 0, 'ada,'])
  expect(new Set(events)).toEqual(new Set(['change']))
})

it('tells a read-only tab why it cannot move', async () => {
  const team = await startTeam()
  await enter(team, 'ada')
  const eve = await enter(team, 'eve', { access: { readOnly: ['game'] } })

  const error = await eve.tab.run(() => eve.game.move('stop').catch((error) => error))
  expect([error.code, error.message]).toEqual(['not-allowed', "move 'stop': this tab is read-only"])

  const refusal = await eve.tab.run(() => eve.game.setWatching(false).catch((error) => error))
  expect(refusal.hint).toContain('only to a tab that')
})

it('adds the new fields of changed rules, but none that a move has deleted', async () => {
  const team = await startTeam()
  const ada = await enter(team, 'ada')
  await ada.tab.run(() => ada.game.move('stop'))

  const bob = await enter(team, 'bob', { first: { count: 5, endsAt: 1, log: [] } })
  expect(bob.game.state).toEqual({ count: 0, log: [] })

  await ada.tab.close()
  await team.advance(5 * SECOND)
  await bob.tab.run(() => bob.game.move('note', 'new'))
  expect(bob.game.state).toEqual({ count: 0, log: ['new'] })
})

it('removes the published entry when there is nothing to publish', async () => {
  const ada = await enter(await startTeam(), 'ada', { publishes: true })
  expect(ada.published()).toEqual([['game', 1]])

  await ada.tab.run(() => ada.game.move('stop'))
  expect(ada.published()).toEqual([])
})

it('publishes at once in a document that it gets later, and no longer in the old one', async () => {
  const team = await startTeam()
  const { tab, game, publish, published } = await enter(team, 'ada')
  await tab.run(async () => game.setPublish(publish))
  await team.advance(SECOND)
  expect(published()).toEqual([['game', 1]])

  const document = await tab.run(
    (waypost) => team.sdk.openPrivateDocument(waypost, 'results').ready,
  )
  await tab.run(async () => game.setPublish({ ...publish, document, select: (s) => s.endsAt ?? 0 }))
  await tab.run(() => game.move('stop'))
  expect(team.sdk.hostMap(document, 'ends').entries()).toEqual([['game', 0]])
  expect(published()).toEqual([['game', 1]])
})

it('reports a published entry that the edge refuses, and leaves it to the next host', async () => {
  const logged = watchConsole()
  const team = await startEmptyRooms()
  const ada = await enter(team, 'ada', { publishes: true, access: { readOnly: ['lobby'] } })
  const bob = await enter(team, 'bob', { publishes: true })
  await team.advance(10 * SECOND)
  expect(logged()).toEqual([expect.stringContaining("cannot publish 'ends'")])

  await ada.tab.close()
  await team.advance(5 * SECOND)
  expect(bob.published()).toEqual([['game', 1]])
})

it('publishes nothing in a document that the host may only read, and says so', async () => {
  const logged = watchConsole()
  const team = await startTeam()
  const owner = await team.device('owner').open()
  const url = await owner.run(async (waypost) =>
    (await team.sdk.openPrivateDocument(waypost, 'results').ready).members.invite('read'),
  )

  const tab = await team.device('ada').open()
  const document = await tab.run((waypost) => team.sdk.openPrivateDocument(waypost, url).ready)
  const room = await tab.run((waypost) => waypost.room('game', PASSWORD).ready)
  const publish = { document, name: 'ends', select: () => 1 }
  await tab.run(() => team.sdk.joinGame(room, { initial: () => ({}), moves: {}, publish }))

  expect(team.sdk.hostMap(document, 'ends').entries()).toEqual([])
  expect(logged()).toEqual([expect.stringContaining("cannot publish 'ends'")])
})

it('gives no seat to a tab that only watches, whoever is the host', async () => {
  const team = await startTeam()
  const ada = await enter(team, 'ada', { watch: true })
  const bob = await enter(team, 'bob')
  const cy = await enter(team, 'cy', { watch: true })
  expect(await cy.tab.run(() => errorCode(cy.game.move('stop')))).toBe('not-allowed')

  await ada.tab.close()
  await team.advance(5 * SECOND)
  expect(bob.seated()).toBe('bob,')

  await cy.tab.run(() => cy.game.setWatching(false))
  expect(cy.game.seat).toBe(1)
})

it.each(['ada', 'bob'] as const)('frees the seat at once when %s begins to watch', async (name) => {
  const team = await startTeam()
  const players = { ada: await enter(team, 'ada'), bob: await enter(team, 'bob') }
  const cy = await enter(team, 'cy')

  const { tab, room, game } = players[name]
  await tab.run(() => game.setWatching(true).then(() => room.close()))
  await team.advance(2 * SECOND)
  expect(cy.seated()).toBe('ada,bob'.replace(name, 'cy'))
})

it.each(['ada', 'bob'] as const)('frees the seat at once when %s leaves the game', async (name) => {
  const team = await startTeam()
  const players = { ada: await enter(team, 'ada'), bob: await enter(team, 'bob') }
  const cy = await enter(team, 'cy')

  // The button may be clicked twice.
  const { tab, room, game } = players[name]
  await tab.run(() => Promise.all([game.leave(), game.leave()]))
  await tab.run(() => game.leave())
  expect(room.state).toBe('closed')

  await team.advance(2 * SECOND)
  expect(cy.seated()).toBe('ada,bob'.replace(name, 'cy'))
})

it.each([
  ['ada', 0],
  ['bob', 0],
  ['ada', 60],
  ['bob', 60],
] as const)('lets %s leave after %i seconds offline', async (name, seconds) => {
  const logged = watchConsole()
  const team = await startTeam()
  const players = { ada: await enter(team, 'ada'), bob: await enter(team, 'bob') }
  const cy = await enter(team, 'cy')

  const { tab, room, game } = players[name]
  tab.device.goOffline()
  await team.advance(seconds * SECOND)

  let hasLeft = false
  tab.start(async () => {
    await game.leave()
    hasLeft = true
  })
  await team.advance(1.5 * SECOND)
  expect(room.state).toBe('closed')
  await team.until(() => hasLeft, 6 * SECOND)

  await team.advance(90 * SECOND)
  expect(cy.seated()).toBe('ada,bob'.replace(name, 'cy'))
  expect(logged()).toEqual([])
})
