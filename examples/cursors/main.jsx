// Live cursors. Everybody who opens this page sees where the others point. Positions are fractions of the window's
// size, so they work between a desktop and a phone.
import { createRoot } from 'react-dom/client'
import { connect } from 'waypost'
import { usePeers, usePresence, useRoom } from 'waypost/react'

const waypost = connect('/edge')
const presence = { name: `Guest ${Math.floor(Math.random() * 1000)}`, hue: Math.random() * 360 }

function Cursors() {
  const [room, { error }] = useRoom(waypost, 'canvas', { presence })
  const [me, update] = usePresence(room)
  const peers = usePeers(room)
  return (
    <main
      onPointerMove={(event) => update({ x: event.clientX / innerWidth, y: event.clientY / innerHeight })}
    >
      <p>
        {room ? `You are ${me.name}. People here: ${peers.length + 1}.` : (error?.message ?? 'Joining …')}
      </p>
      {peers.map(({ connectionId, presence: { name, hue, x = 0.1, y = 0.2 } }) => (
        <span
          key={connectionId}
          className="cursor"
          style={{ left: `${x * 100}%`, top: `${y * 100}%`, color: `hsl(${hue} 90% 45%)` }}
        >
          ↖ {name}
        </span>
      ))}
    </main>
  )
}

createRoot(document.body).render(<Cursors />)
