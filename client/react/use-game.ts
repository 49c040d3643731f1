// `useGame`, which imports the code for documents when it is first used.
//
// Unlike other hooks, it closes nothing when its component unmounts. The tab may be the room's
// host, and must then go on running the others' moves. So a room has one game, until it closes.

import { useEffect } from 'react'
import { type DeclaredPresence, type Fields, logToConsole, type Room } from '../core/index.ts'
import type { Game, GameMove, GameOptions, GamePublishOptions } from '../documents/index.ts'
import type { HandleKind } from './handle-kind.ts'
import type { HandleStatus, Pending } from './types.ts'
import { loadDocuments } from './use-documents.ts'
import { useValue } from './use-events.ts'
import { useHandle } from './use-handle.ts'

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

interface GameHandle {
  readonly room: Room<Fields>
  readonly game: AnyGame
  close(): Promise<void>
}

const games = /* @__PURE__ */ new WeakMap<object, Promise<AnyGame>>()

/** Components share the attempt, so none of them may abort it. One that fails is forgotten. */
async function joinOnce(room: Room<Fields>, { signal: _, ...options }: AnyOptions) {
  const { joinGame } = await loadDocuments()

  let joining = games.get(room)
  if (joining === undefined) {
    joining = joinGame<object, AnyMoves, Fields>(room, options)
    joining.catch(() => games.delete(room))
    games.set(room, joining)
  }

  return joining
}

/** Tells `useHandle` how to join a game, whose status is that of its room. */
const gameKind: HandleKind<Room<Fields>, 'game', AnyOptions, GameHandle, unknown> = {
  async open(room, _name, options) {
    return { room, game: await joinOnce(room, options), close: async () => {} }
  },
  watch: ({ room }, onChange) => [room.on('state', onChange)],
  read: ({ room }) => ({ state: room.state, error: room.error }),
}

/**
 * Joins the room's game, and re-renders when its `state` or `seats` change. The game lasts until
 * the room closes, and keeps the options that it was first joined with, except that `publish`
 * follows its `document` and `name`. While that document is undefined, the game runs, and it
 * publishes once the document is there. See `joinGame`.
 *
 * @example
 * const [game] = useGame(room, {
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
  room: Pending<Room<Presence>>,
  options: UseGameOptions<State, Moves, Presence>,
): [Game<State, Moves, Presence> | undefined, HandleStatus]
export function useGame(
  room: Pending<Room<Fields>>,
  { publish, ...rules }: UseGameOptions<object, AnyMoves, Fields>,
): [unknown, HandleStatus] {
  const target = publish?.document && { ...publish, document: publish.document }
  const options = target ? { ...rules, publish: target } : rules
  const [handle, status] = useHandle(gameKind, room, 'game', options)

  // biome-ignore lint/correctness/useExhaustiveDependencies: `target` and its `select` are new in each render
  useEffect(() => {
    if (target === undefined || handle === undefined || handle.room.state === 'closed') {
      return
    }

    try {
      handle.game.setPublish(target)
    } catch (error) {
      // Like other failures to publish, this must not end the game.
      logToConsole(error)
    }
  }, [handle, target?.document, target?.name])

  // Selecting these is what makes the component re-render when they change.
  useValue(handle?.game, 'change', ({ state, seats }) => [state, seats])

  return [handle?.game, status]
}
