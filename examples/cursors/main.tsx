// Live cursors, with which people vote by pointing. Pixels would mean something else on every
// screen, so a position is a fraction of the square board, which looks the same at any size.
// app.css turns it back into pixels and smooths the movement.
import { type CSSProperties, type PointerEvent, StrictMode, useRef } from 'react'
import { createRoot } from 'react-dom/client'
import { connect } from 'waypost'
import { usePeers, usePresence, useRoom } from 'waypost/react'
import { Header } from '../shared/header.tsx'
import { $, guestName, lookOf } from '../shared/ui.ts'

interface Presence {
  name: string
  cursor: { x: number; y: number } | null
}

const CHOICES = [
  { label: 'Pizza', emoji: '🍕', x: 0.25, y: 0.25 },
  { label: 'Sushi', emoji: '🍣', x: 0.75, y: 0.25 },
  { label: 'Tacos', emoji: '🌮', x: 0.25, y: 0.75 },
  { label: 'Salad', emoji: '🥗', x: 0.75, y: 0.75 },
]

const waypost = connect('/edge')
const name = guestName()

function Cursors() {
  const [room, status] = useRoom<Presence>(waypost, 'lunch', { presence: { name } })
  const [me, updatePresence] = usePresence(room)
  const peers = usePeers(room)
  const everyone = [{ name, ...me }, ...peers.map((peer) => peer.presence)]
  const votesAt = (x: number, y: number) =>
    everyone.filter(
      ({ cursor }) => cursor && Math.abs(cursor.x - x) < 0.25 && Math.abs(cursor.y - y) < 0.25,
    ).length

  // The client throttles presence, so it is fine to update it on every event.
  const board = useRef<HTMLDivElement>(null)
  function move({ clientX, clientY }: PointerEvent) {
    const box = board.current?.getBoundingClientRect()
    if (box)
      updatePresence({
        cursor: { x: (clientX - box.x) / box.width, y: (clientY - box.y) / box.height },
      })
  }
  // A finger leaves after every tap, so its cursor stays where it was.
  const leave = ({ pointerType }: PointerEvent) =>
    pointerType === 'mouse' && updatePresence({ cursor: null })

  return (
    <>
      <Header title="Cursors" names={everyone.map(({ name }) => name)} status={status} />
      <main className="card" onPointerMove={move} onPointerDown={move} onPointerLeave={leave}>
        <h2>What’s for lunch?</h2>
        <p className="muted">
          {peers.length > 0 ? 'Point to vote.' : 'Open a second window, and point to vote.'}
        </p>
        <div className="stage">
          <div className="board" ref={board}>
            {CHOICES.map(({ label, emoji, x, y }) => (
              <button
                key={label}
                type="button"
                data-votes={votesAt(x, y)}
                onFocus={({ target }) =>
                  target.matches(':focus-visible') && updatePresence({ cursor: { x, y } })
                }
              >
                <span aria-hidden>{emoji}</span> {label} <small>{votesAt(x, y)} pointing</small>
              </button>
            ))}
            {peers.map(({ connectionId, presence }) => (
              <Cursor key={connectionId} {...presence} />
            ))}
          </div>
        </div>
      </main>
    </>
  )
}

function Cursor({ name, cursor }: Partial<Presence>) {
  if (!cursor) return null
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
    <Cursors />
  </StrictMode>,
)
