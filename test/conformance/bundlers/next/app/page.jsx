// A client component as docs/guides/react.md shows it. The server also evaluates this module, but
// must not connect or create the identity.

'use client'
import { useEffect } from 'react'
import { useRoom, WaypostProvider } from 'waypost/react'

const edge = process.env.NEXT_PUBLIC_EDGE

export default function Page() {
  return (
    <WaypostProvider edge={edge} identity="visitor">
      <Lobby />
    </WaypostProvider>
  )
}

function Lobby() {
  const hasJoined = useRoom('lobby').state === 'online'
  useEffect(() => {
    if (hasJoined) {
      globalThis.outcome ??= import('../shared/exercise.js').then(({ exercise }) => exercise(edge))
    }
  }, [hasJoined])
  return <p>{hasJoined ? 'Joined' : 'Rendered on the server'}</p>
}
