// A team workspace with logins, a board, chat, private documents, direct messages and files.
// Start reading here: this file connects, workspace.tsx lays out the page, each view has its own
// file, and worker.ts is the server.
import { StrictMode } from 'react'
import { createRoot } from 'react-dom/client'
import { useRetry, useWaypost, WaypostProvider } from 'waypost/react'
import { signOutEverywhere } from 'waypost/users'
import { $ } from '../shared/ui.ts'
import { Avatar, ErrorBoundary, Problem, post, useAction } from './components.tsx'
import { TEAM } from './team.ts'
import { Workspace } from './workspace.tsx'

// The build writes sw.js, with which the page starts without a network.
if (import.meta.env.PROD) {
  navigator.serviceWorker?.register('/sw.js')
}

function App() {
  const { state, error } = useWaypost()
  const retry = useRetry()

  if (error?.code === 'signed-out') {
    return <SignIn onSignedIn={retry} />
  }

  if (state !== 'closed') {
    return <Workspace />
  }

  return (
    <main className="welcome card stack">
      <h1>This device is disconnected</h1>
      <Problem error={error} />
      <button type="button" className="primary" onClick={retry}>
        Connect again
      </button>
      {error?.code === 'too-many-devices' && <SignOutEverywhere onDone={retry} />}
    </main>
  )
}

/** This needs no client, so it also works while a thief keeps the user from connecting. */
function SignOutEverywhere({ onDone }: { onDone(): void }) {
  const [signOut, { isPending, error }] = useAction(async () => {
    await signOutEverywhere({ auth: '/api/waypost' })
    onDone()
  })

  return (
    <>
      <button type="button" disabled={isPending} onClick={signOut}>
        Sign out everywhere
      </button>
      <Problem error={error} />
    </>
  )
}

function SignIn({ onSignedIn }: { onSignedIn(): void }) {
  const [signIn, { isPending, error }] = useAction(async (userId: string) => {
    await post('/api/login', { userId })
    onSignedIn()
  })

  return (
    <main className="welcome card stack">
      <h1>Sign in to Workspace</h1>
      <p className="muted">
        Share a document with a colleague, or send them a photo. Then sign in as that colleague in a
        private window, and find it there.
      </p>
      {TEAM.map(({ id, name }) => (
        <button key={id} type="button" disabled={isPending} onClick={() => signIn(id)}>
          <Avatar userId={id} /> Continue as {name}
        </button>
      ))}
      <Problem error={error} />
      <p className="notice">
        This is a demo login without passwords. Replace it in worker.ts before you deploy.
      </p>
    </main>
  )
}

createRoot($('#root')).render(
  <StrictMode>
    <WaypostProvider edge="/edge" auth="/api/waypost">
      <ErrorBoundary>
        <App />
      </ErrorBoundary>
    </WaypostProvider>
  </StrictMode>,
)
