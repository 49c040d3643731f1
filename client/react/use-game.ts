// The hook for games.
//
// Unlike other hooks, it closes nothing when its component unmounts. The tab may be the room's
// host, and must then go on running the others' moves. So a room has one game, until it closes.

import { useEffect } from 'react'
import {
  type DeclaredPresence,
  type Fields,
  loadCode,
  logToConsole,
  type Room,
} from '../core/index.ts'
import type { Game, GameMove, GameOptions, GamePublishOptions } from '../games/index.ts'
import { useValue } from './use-events.ts'
import { useFeatureHandle, waitUntilReady } from './use-handle.ts'

/** The options of `joinGame`, except that the document of `publish` may not be open yet. */
type UseGameOptions<State, Moves, Presence extends object> = Omit<
  GameOptions<State, Moves, Presence>,
  'publish' | 'signal'
> & {
  readonly publish?:
    | (Omit<GamePublishOptions<NoInfer<State>>, 'document'> & {
        readonly document: GamePublishOptions<State>['document'] | undefined
      })
    | undefined
}

type AnyMoves = Record<string, GameMove<object, Fields>>
type AnyOptions = GameOptions<object, AnyMoves, Fields>
type AnyGame = Game<object, AnyMoves, Fields>

const games = /* @__PURE__ */ new WeakMap<object, Promise<AnyGame>>()

/** Components share the attempt, so none of them may abort it. One that fails is forgotten. */
async function joinOnce(room: Room<Fields>, options: AnyOptions, signal: AbortSignal) {
  const { joinGame } = await loadCode(() => import('../games/index.ts'))
  await waitUntilReady(room, signal)

  let joining = games.get(room)
  if (joining === undefined) {
    joining = joinGame<object, AnyMoves, Fields>(room, options)
    joining.catch(() => games.delete(room))
    games.set(room, joining)
  }

  return { game: await joining, close: async () => {} }
}

/**
 * Joins the room's game, and re-renders when its `state` or `seats` change. It is undefined until
 * it is up to date, and a refusal is thrown. The game lasts until
 * the room closes, and keeps the options that it was first joined with, except that `publish`
 * follows its `document` and `name`. While that document is undefined, the game runs, and it
 * publishes once the document is there. See `joinGame`.
 *
 * @example
 * const game = useGame(room, {
 *   initial: () => ({ total: 0 }),
 *   moves: { add: (state, amount: number) => (state.total += amount) },
 * })
 * const add = () => game?.move('add', 1)
 */
export function useGame<
  State extends object,
  Moves extends Record<string, GameMove<State, Presence>>,
  Presence extends object = DeclaredPresence,
>(
  room: Room<Presence> | undefined,
  options: UseGameOptions<State, Moves, Presence>,
): Game<State, Moves, Presence> | undefined
export function useGame(
  room: Room<Fields> | undefined,
  { publish, ...rules }: UseGameOptions<object, AnyMoves, Fields>,
): unknown {
  const target = publish?.document && { ...publish, document: publish.document }
  const options = target ? { ...rules, publish: target } : rules
  const game = useFeatureHandle(
    room && { parent: room, key: 'game', open: (signal) => joinOnce(room, options, signal) },
  )?.game

  // biome-ignore lint/correctness/useExhaustiveDependencies: `target` and its `select` are new in each render
  useEffect(() => {
    if (target === undefined || game === undefined || room?.state === 'closed') {
      return
    }

    try {
      game.setPublish(target)
    } catch (error) {
      // Like other failures to publish, this must not end the game.
      logToConsole(error)
    }
  }, [game, target?.document, target?.name])

  // Selecting these is what makes the component re-render when they change.
  useValue(game, 'change', ({ state, seats }) => [state, seats])

  return game
}
