// Tests `joinGame()` with whole clients. The first test runs the sample of the games guide.

import { stripTypeScriptTypes } from 'node:module'
import { expect, expectTypeOf, it } from 'vitest'
import type { GameOptions } from '../../../client/experimental/games/index.ts'
import { DEPTH_MAX } from '../../../protocol/core/base/formats/cbor.ts'
import {
  errorCode,
  SECOND,
  startTeam,
  type Tab,
  type TabOptions,
  type Team,
} from '../../sim/clients/team.ts'
import { expectStatedOutput, SAMPLES } from '../../support/samples.ts'

const joinRoom = (tab: Tab) =>
  tab.run((waypost) => waypost.room('game', { password: 'secret' }).ready)

/** A game of two seats whose state lists its moves. The first to enter is the host. */
async function startTable() {
  const team = await startTeam()
  /** Each call of a move, on any host. */
  const runs: string[] = []

  const join = (room: Awaited<ReturnType<typeof joinRoom>>) =>
    team.sdk.joinGame(room, {
      seats: 2,
      initial: () => ({ words: [] as string[] }),
      moves: {
        say(state, word: string) {
          runs.push(word)
          return state.words.push(word)
        },
        refuse(state, _, { seat, seats }) {
          state.words.push('refused')
          throw new Error(`Not your turn, seat ${seat} of ${seats.map((taken) => taken?.player)}`)
        },
        reset: () => ({ words: [] }),
        fail(state) {
          state.words.push('failed')
          return () => 'A function cannot be sent.'
        },
        nest(state, depth: number) {
          state.words.push('nested')
          return Array.from({ length: depth }).reduce((inner) => [inner], 0)
        },
      },
    })

  const enter = async (userId: string, options?: TabOptions) => {
    const tab = await team.device(userId).open(options)
    const room = await joinRoom(tab)
    const game = await tab.run(() => join(room))

    const rollbacks: (readonly string[])[] = []
    game.on('rollback', ({ words }) => rollbacks.push(words))

    const say = (word: string) => errorCode(game.move('say', word))
    const seated = () => game.seats.map((seat) => seat?.player).join()
    return { tab, room, game, rollbacks, say, seated }
  }

  return { team, runs, join, enter, ada: await enter('ada'), bob: await enter('bob') }
}

interface SampleGame {
  readonly state: { round: number; scores: Record<string, number> }
  move(name: 'grab', round: number): Promise<string>
}

async function runSample(team: Team, userId: string) {
  const tab = await team.device(userId).open()
  const room = await joinRoom(tab)
  const logged: string[] = []

  const body = stripTypeScriptTypes(SAMPLES.game).replace(/^import .*/gm, '')
  const sample = new Function(
    '{ hostMap, joinGame, openDocument }, waypost, room, show, console',
    `return (async () => {${body}; return { game, totalOf }})()`,
  )
  const log = (line: string) => logged.push(line)

  // The simulated edge gives a room a document only with a password.
  const withPasswords = { room: (name: string) => tab.waypost.room(name, { password: 'secret' }) }

  const played: { game: SampleGame; totalOf(player: string): number } = await tab.run(() =>
    sample(team.sdk, withPasswords, room, () => {}, { log }),
  )
  await expectStatedOutput(SAMPLES.game, logged)
  return { tab, ...played }
}

it('plays the sample of the games guide, whose rounds end once, whoever is the host', async () => {
  const team = await startTeam()
  const ada = await runSample(team, 'ada')
  const bob = await runSample(team, 'bob')
  expect(ada.game.state).toMatchObject({ round: 3, scores: { ada: 1, bob: 1 } })

  await team.advance(15 * SECOND)
  expect(bob.game.state.round).toBe(4)

  await ada.tab.close()
  await team.advance(10 * SECOND)
  expect([bob.game.state.round, bob.totalOf('ada')]).toEqual([5, 1])
})

it('takes a point that was rolled back off the leaderboard', async () => {
  const team = await startTeam()
  const ada = await runSample(team, 'ada')
  const bob = await runSample(team, 'bob')

  ada.tab.page.refusedUntilMs = Number.POSITIVE_INFINITY
  ada.tab.page.breakConnections({ page: false, edge: false })
  await ada.tab.run(() => ada.game.move('grab', 3))
  expect(ada.totalOf('ada')).toBe(2)

  await team.advance(45 * SECOND)
  ada.tab.device.goOnline()
  await team.advance(40 * SECOND)
  expect([ada.totalOf('ada'), bob.totalOf('ada'), ada.game.state.scores.ada]).toEqual([1, 1, 1])
})

it('names a frozen host as the cause, and sends only the later moves to the next', async () => {
  const { team, runs, ada, bob } = await startTable()
  await team.advance(10 * SECOND)

  ada.tab.page.suspend()
  const moves = () => Promise.all(['lost', 'second', 'third'].map(bob.say))
  expect(await bob.tab.run(moves, 10 * SECOND)).toEqual(['host-changed', 'none', 'none'])
  expect(runs).toEqual(['second', 'third'])

  ada.tab.page.resume()
  await team.until(() => ada.game.state.words.includes('third'))
  expect(await ada.tab.run(() => ada.say('back'))).toBe('none')
  expect(ada.game.state.words.slice(0, 2)).toEqual(['second', 'third'])
  expect(runs).toEqual([...new Set(runs)])
})

it('follows a host that steps down during a move, and keeps its seat', async () => {
  const { team, runs, enter, ada, bob } = await startTable()
  const cy = await enter('cy')

  // Ada gets Bob's move only after she has reconnected, and so lost her role.
  ada.tab.page.breakConnections({ page: true, edge: true })
  const outcomes = await bob.tab.run(() => Promise.all(['one', 'two'].map(bob.say)))
  await team.advance(5 * SECOND)

  expect([outcomes, runs]).toEqual([
    ['none', 'none'],
    ['one', 'two'],
  ])
  expect([cy.room.host.userId, cy.seated(), cy.rollbacks]).toEqual(['bob', 'ada,bob', []])
})

it('does not repeat a move whose host has left', async () => {
  const { team, runs, ada, bob } = await startTable()
  await ada.tab.run(() => ada.say('kept'))

  ada.tab.start(() => ada.room.close())
  expect(await bob.tab.run(() => bob.say('lost'))).toBe('host-changed')
  await bob.tab.run(() => bob.say('next'))
  await team.advance(10 * SECOND)

  expect(runs).toEqual(['kept', 'next'])
  expect([bob.game.state.words, bob.rollbacks]).toEqual([['kept', 'next'], []])
})

it('tells a host that played on during an outage that its move was undone', async () => {
  const { team, ada, bob } = await startTable()
  await team.advance(10 * SECOND)

  ada.tab.page.refusedUntilMs = Number.POSITIVE_INFINITY
  ada.tab.page.breakConnections({ page: false, edge: false })
  await ada.tab.run(() => ada.say('undone'))
  await bob.tab.run(() => Promise.all(['lost', 'one', 'two'].map(bob.say)))

  ada.tab.device.goOnline()
  await team.until(() => ada.game.state.words.join() === 'one,two')
  expect([ada.rollbacks, bob.rollbacks]).toEqual([[['undone']], []])
})

it("seats a user's newest tab, and gives a free seat to a spectator", async () => {
  const { team, runs, enter, ada, bob } = await startTable()
  const cy = await enter('cy')
  expect(await cy.tab.run(() => cy.say('watching'))).toBe('not-allowed')

  const secondTab = await enter('bob')
  expect(await secondTab.tab.run(() => secondTab.say('new tab'))).toBe('none')
  expect(await bob.tab.run(() => bob.say('old tab'))).toBe('not-allowed')

  await secondTab.tab.close()
  await ada.tab.close()
  await team.advance(25 * SECOND)
  expect([cy.seated(), bob.game.seat]).toEqual(['cy,bob', 1])

  // The stored seats do not keep out someone who comes after everyone has left.
  await bob.tab.close()
  await cy.tab.close()
  await team.advance(25 * SECOND)
  const di = await enter('di')
  expect([di.seated(), di.game.state.words]).toEqual(['di,', ['new tab']])
  expect(runs).toEqual(['new tab'])
})

it('runs a move once if the host has joined twice, and discards a move that fails', async () => {
  const { runs, join, ada, bob } = await startTable()
  await ada.tab.run(() => join(ada.room))

  expect(await bob.tab.run(() => errorCode(bob.game.move('fail')))).toBe('declined')

  const count = await bob.tab.run(() => bob.game.move('say', 'once'))
  expectTypeOf(count).toEqualTypeOf<number>()
  expect([count, runs]).toEqual([1, ['once']])
})

it('resolves a move only once the state shows it', async () => {
  const { ada, bob } = await startTable()
  const sayAndLook = (word: string) => bob.say(word).then(() => bob.game.state.words.includes(word))

  // Ada's own moves use up her rate of live edits, so her replies overtake the state.
  for (let afterMs = 0; afterMs < 400; afterMs += 8) {
    ada.tab.start(() => ada.say('busy'), afterMs)
  }

  const shown = await bob.tab.run(() => Promise.all([...'abcde'].map(sayAndLook)))
  expect(shown).not.toContain(false)
})

it('declines a move that makes the state too large, and plays on', async () => {
  const { ada, bob } = await startTable()

  const outcomes = await bob.tab.run(() => Promise.all(['x'.repeat(70_000), 'next'].map(bob.say)))
  expect([outcomes, ada.game.state.words.length]).toEqual([['declined', 'none'], 1])
})

it('does not count a move whose reply cannot be sent', async () => {
  const { ada, bob } = await startTable()

  // The deepest result can be encoded by itself, but not inside a reply.
  let succeeded = 0
  for (const depth of [DEPTH_MAX - 2, DEPTH_MAX - 1, DEPTH_MAX, DEPTH_MAX + 1]) {
    const outcome = await bob.tab.run(() => errorCode(bob.game.move('nest', depth)))
    succeeded += Number(outcome === 'none')
  }

  expect(ada.game.state.words).toHaveLength(succeeded)
})

it('gives no seat to a read-only peer', async () => {
  const { team, enter, ada, bob } = await startTable()
  await enter('eve', { access: { readOnly: ['game'] } })
  await enter('cy')

  await bob.tab.close()
  await team.advance(25 * SECOND)
  expect(ada.seated()).toBe('ada,cy')
})

it('runs moves although a read-only peer has been in the room for the longest time', async () => {
  const { team, enter, ada, bob } = await startTable()
  await enter('eve', { access: { readOnly: ['game'] } })
  const cy = await enter('cy')

  await ada.tab.close()
  await bob.tab.close()

  // Cy gets a seat once it is no longer held.
  await team.advance(25 * SECOND)
  expect(await cy.tab.run(() => cy.say('hello'))).toBe('none')
})

it('keeps the state and the seats through a restart of the edge', async () => {
  const { team, runs, enter, ada, bob } = await startTable()
  const cy = await enter('cy')
  await bob.tab.run(() => bob.say('before'))

  // Any of the three can be the next host, which would undo a move that has not reached it.
  await team.until(() => cy.game.state.words.length > 0)
  team.edge.restart(3 * SECOND)
  await team.advance(20 * SECOND)

  expect(await ada.tab.run(() => ada.say('after'))).toBe('none')
  expect([ada.game.state.words, cy.seated()]).toEqual([['before', 'after'], 'ada,bob'])
  expect([runs, bob.rollbacks]).toEqual([['before', 'after'], []])
})

it('holds the seat of a player who reloads, through a change of host', async () => {
  const { team, enter, ada, bob } = await startTable()
  const cy = await enter('cy')

  await bob.tab.close()
  await team.advance(10 * SECOND)
  await ada.tab.close()
  await team.advance(2 * SECOND)
  expect(cy.game.seats).toEqual([{ player: 'ada' }, { player: 'bob' }])

  const reloaded = await enter('ada')
  await team.advance(10 * SECOND)
  expect([cy.seated(), reloaded.game.seat, cy.game.seat]).toEqual(['ada,cy', 0, 1])
})

it('gives no seat to a peer that has not joined the game', async () => {
  const { team, enter, ada, bob } = await startTable()
  await joinRoom(await team.device('visitor').open())
  await enter('cy')

  await bob.tab.close()
  await team.advance(25 * SECOND)
  expect(ada.seated()).toBe('ada,cy')
})

it('never runs a move that waited for a frozen host, even if nobody moves again', async () => {
  const { team, runs, ada, bob } = await startTable()
  await team.advance(10 * SECOND)

  ada.tab.page.suspend()
  expect(await bob.tab.run(() => bob.say('lost'), 10 * SECOND)).toBe('host-changed')

  ada.tab.page.resume()
  await team.advance(20 * SECOND)
  expect([runs, ada.game.state.words, bob.game.state.words]).toEqual([[], [], []])
})

it('tells the player why a move was refused', async () => {
  const { enter, bob } = await startTable()
  const failureOf = ({ tab, game }: typeof bob, name: 'refuse' | 'reset') =>
    tab.run(() => game.move(name).catch((error) => error.message))

  expect(await failureOf(bob, 'refuse')).toBe("move 'refuse': Not your turn, seat 1 of ada,bob")
  await bob.tab.run(() => bob.say('word'))
  expect(await failureOf(bob, 'reset')).toMatch(/^move 'reset': .* in place/)

  expect(await failureOf(await enter('cy'), 'refuse')).toMatch(/all seats are taken/)
  await enter('bob')
  expect(await failureOf(bob, 'refuse')).toMatch(/newer tab/)
})

it('freezes the state at every depth', async () => {
  const { bob } = await startTable()

  expectTypeOf(bob.game.state.words).toEqualTypeOf<readonly string[]>()
  expect(() => (bob.game.state.words as string[]).push('local')).toThrow('not extensible')
})

it("reports a change of a player's presence, but not of a spectator's", async () => {
  const { team, enter, ada, bob } = await startTable()
  const cy = await enter('cy')
  await team.advance(10 * SECOND)

  const seen: unknown[] = []
  ada.game.on('change', () => seen.push(ada.game.seats.map((seat) => seat?.peer?.presence.x)))
  for (const [x, { tab, room }] of [ada, bob, cy].entries()) {
    await tab.run(async () => room.updatePresence({ x }))
    await team.advance(SECOND)
  }

  expect(seen).toEqual([
    [0, undefined],
    [0, 1],
  ])
})

it('runs a deadline once, even if it stays in the state and the host changes', async () => {
  const team = await startTeam()
  const enter = async (userId: string) => {
    const tab = await team.device(userId).open()
    const room = await joinRoom(tab)
    const game = await tab.run(() =>
      team.sdk.joinGame(room, {
        initial: () => ({ endsAt: room.now() + SECOND, runs: 0 }),
        moves: {},
        deadline: { at: (state) => state.endsAt, run: (state) => state.runs++ },
      }),
    )

    return { tab, game }
  }

  const [ada, bob] = [await enter('ada'), await enter('bob')]
  await team.advance(5 * SECOND)
  await ada.tab.close()
  await team.advance(5 * SECOND)

  expect(bob.game.state.runs).toBe(1)
})

it('does not compile a deadline that returns a new state', () => {
  type Deadline = NonNullable<GameOptions<{ runs: number }, object>['deadline']>

  expectTypeOf(() => {}).toExtend<Deadline['run']>()
  expectTypeOf(() => ({ runs: 0 })).not.toExtend<Deadline['run']>()
})

it('says that the host may not have joined the game', async () => {
  const team = await startTeam()
  await joinRoom(await team.device('visitor').open())

  const tab = await team.device('ada').open()
  const room = await joinRoom(tab)
  const join = () => team.sdk.joinGame(room, { initial: () => ({}), moves: {}, timeoutMs: 5_000 })

  const hint = await tab.run(() => join().catch((error) => error.hint), 20 * SECOND)
  expect(hint).toContain('not have called `joinGame()`')
})
