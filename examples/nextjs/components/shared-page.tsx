// A page is a room. Its notes and its drawing are both in the room's document.
'use client'
import dynamic from 'next/dynamic'
import { Suspense, use, useSyncExternalStore } from 'react'
import type { Room } from 'waypost'
import { useDocument, usePeople, useRoom } from 'waypost/react'
import { Avatar } from './avatar.tsx'
import { UserContext } from './shell.tsx'

// Neither editor can be rendered on a server.
const Notes = dynamic(() => import('./notes.tsx'), { ssr: false })
const Drawing = dynamic(() => import('./drawing.tsx'), { ssr: false })

const STATES = { loading: 'Connecting…', online: 'Online', offline: 'Offline', closed: 'Closed' }
const SAVED = { memory: 'Saving…', device: 'Saved on this device', edge: 'Saved' }

export function SharedPage({ title, roomName }: { title: string; roomName: string }) {
  const room = useRoom(roomName)
  const others = [...usePeople(room)]

  return (
    <main className="page">
      <h1>{title}</h1>
      <div className="people">
        {others.slice(0, 4).map(([userId, { claims }]) => (
          <Avatar key={userId} name={`${claims?.name}`} />
        ))}
        <small>{others.length + 1} here</small>
      </div>
      <span className={`status ${room.state}`} role="status">
        {STATES[room.state]}
      </span>
      <Suspense fallback={<p className="empty">{room.error?.message ?? 'Loading…'}</p>}>
        <Editors key={roomName} room={room} />
      </Suspense>
    </main>
  )
}

function Editors({ room }: { room: Room }) {
  const page = useDocument(room)
  const { name } = use(UserContext)
  const theme = useTheme()

  return (
    <>
      <small className="saved">{page.error?.message ?? SAVED[page.saved]}</small>
      <div className="editors">
        <section className="card notes" aria-label="Notes">
          <Notes page={page} name={name} theme={theme} />
        </section>
        <section className="card drawing" aria-label="Drawing">
          <Drawing page={page} theme={theme} />
        </section>
      </div>
    </>
  )
}

const darkQuery = () => matchMedia('(prefers-color-scheme: dark)')

function watchTheme(onChange: () => void) {
  const query = darkQuery()
  query.addEventListener('change', onChange)
  return () => query.removeEventListener('change', onChange)
}

function useTheme() {
  const isDark = useSyncExternalStore(
    watchTheme,
    () => darkQuery().matches,
    () => false,
  )
  return isDark ? 'dark' : 'light'
}
