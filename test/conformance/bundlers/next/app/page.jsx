// A client component as docs/guides/react.md shows it. The server also evaluates this module, but
// must not connect or create the identity.

'use client'
import { useEffect } from 'react'
import { connect } from 'waypost'
import { useRoom } from 'waypost/react'

const edge = process.env.NEXT_PUBLIC_EDGE
const waypost = connect(edge, { identity: 'visitor' })

export default function Page() {
  const [room] = useRoom(waypost, 'lobby')
  useEffect(() => {
    if (room) {
      globalThis.outcome ??= import('../shared/exercise.js').then(({ exercise }) => exercise(edge))
    }
  }, [room])
  return <p>{room ? 'Joined' : 'Rendered on the server'}</p>
}
