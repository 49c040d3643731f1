// A game with live cursors: point at the dish that is ordered before the round ends. game.ts has
// the rules. Pixels would mean something else on every screen, so a position is a fraction of the
// square board, which looks the same at any size. app.css turns it back into pixels and smooths the
// movement.
import { type CSSProperties, type PointerEvent, StrictMode, useMemo, useRef } from 'react'
import { createRoot } from 'react-dom/client'
import type { Room } from 'waypost'
import { useHost, usePeers, usePresence, useRoom, useSelf, WaypostProvider } from 'waypost/react'
import { Header } from '../shared/header.tsx'
import { $, guestName, lookOf } from '../shared/ui.ts'
import { DISHES, dishAt, type Game, type Presence, ROUND_MS, useGame } from './game.ts'

/** A longer list of scores would leave no room for the board on a phone. */
const LEADERS_SHOWN = 4

const name = guestName()

function Cursors() {
  const room = useRoom<Presence>('lunch', { presence: { name } })
  const [me, updatePresence] = usePresence(room)
  const peers = usePeers(room)
  const everyone = [me, ...peers.map((peer) => peer.presence)]
  const pointingAt = (dish: number) => everyone.filter((each) => dishAt(each) === dish).length
  const game = useGame(room)
  const myDish = dishAt(me)
  const verdict = myDish === game?.order ? 'right' : 'wrong'

  // The client throttles presence, so it is fine to update it on every event.
  const board = useRef<HTMLDivElement>(null)
  function move({ clientX, clientY }: PointerEvent) {
    const box = board.current?.getBoundingClientRect()
    if (box) {
      updatePresence({
        cursor: { x: (clientX - box.x) / box.width, y: (clientY - box.y) / box.height },
      })
    }
  }

  // A finger leaves after every tap, so its cursor stays where it was.
  const leave = ({ pointerType }: PointerEvent) =>
    pointerType === 'mouse' && updatePresence({ cursor: null })

  return (
    <>
      <Header title="Cursors" names={everyone.map(({ name }) => name)} room={room} />
      <main className="card" onPointerMove={move} onPointerDown={move} onPointerLeave={leave}>
        <h2>{game ? `${DISHES[game.order]?.label}, please!` : 'Waiting for an order…'}</h2>
        <p className="muted">
          {game && <span id="round">Round {game.round}. </span>}
          {peers.length > 0 ? 'Point at it to score.' : 'Open a second window to play.'}
        </p>
        <div className="countdown">
          {game && <Countdown key={game.endsAt} room={room} game={game} />}
        </div>
        <div className="stage">
          <div className="board" ref={board}>
            {DISHES.map(({ label, emoji, x, y }, dish) => (
              <button
                key={label}
                type="button"
                data-votes={pointingAt(dish)}
                data-verdict={game && dish === myDish ? verdict : undefined}
                onFocus={({ target }) =>
                  target.matches(':focus-visible') && updatePresence({ cursor: { x, y } })
                }
              >
                <span aria-hidden>{emoji}</span> {label} <small>{pointingAt(dish)} pointing</small>
              </button>
            ))}
            {peers.map(({ connectionId, presence }) => (
              <Cursor key={connectionId} {...presence} />
            ))}
          </div>
        </div>
        <Scores room={room} game={game} />
      </main>
    </>
  )
}

/** Shows what is left of the round, so a player who joins late sees the same as the others. */
function Countdown({ room, game }: { room: Room<Presence>; game: Game }) {
  const style = useMemo(() => {
    const elapsedMs = ROUND_MS - (game.endsAt - room.now())
    return { animationDuration: `${ROUND_MS}ms`, animationDelay: `${-elapsedMs}ms` }
  }, [room, game])

  return <div style={style} />
}

function Scores({ room, game }: { room: Room<Presence>; game: Game | undefined }) {
  const self = useSelf(room)
  const host = useHost(room)
  const peers = usePeers(room)
  const players = [...(self ? [self] : []), ...peers].map(({ connectionId, presence }) => ({
    connectionId,
    look: lookOf(presence.name),
    points: Number(game?.scores[connectionId] ?? 0),
  }))

  players.sort((one, other) => other.points - one.points)
  const shown = players.filter(
    ({ connectionId }, rank) => rank < LEADERS_SHOWN || connectionId === self?.connectionId,
  )

  return (
    <ol className="scores" aria-label="Scores">
      {shown.map(({ connectionId, look, points }) => (
        <li key={connectionId} data-self={connectionId === self?.connectionId}>
          <span aria-hidden>{look.face}</span>
          {connectionId === self?.connectionId ? 'You' : look.name}
          {connectionId === host?.connectionId && <small>host</small>}
          <b>{points}</b>
        </li>
      ))}
    </ol>
  )
}

function Cursor({ name, cursor }: Partial<Presence>) {
  if (!cursor) {
    return null
  }

  const look = lookOf(name)
  const style = {
    '--x': Number(cursor.x),
    '--y': Number(cursor.y),
    color: look.color,
  } as CSSProperties

  return (
    <div className="cursor" style={style} aria-hidden>
      <span style={{ background: look.color }}>{look.name}</span>
    </div>
  )
}

createRoot($('#root')).render(
  <StrictMode>
    <WaypostProvider edge="/edge">
      <Cursors />
    </WaypostProvider>
  </StrictMode>,
)
