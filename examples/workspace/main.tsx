// A team workspace with logins, cursors, chat, shared documents, direct messages and file transfer.
// Start reading here: this file signs the user in and connects, workspace.tsx lays out the page,
// and each view has its own file.
import { StrictMode, useState } from 'react'
import { createRoot } from 'react-dom/client'
import { mail } from 'waypost/mail'
import { useWaypost } from 'waypost/react'
import { $ } from '../shared/ui.ts'
import { Avatar, api, Problem, useAction } from './components.tsx'
import { type Login, TEAM } from './team.ts'
import { Workspace } from './workspace.tsx'

// `npx waypost deploy` writes sw.js, with which the page starts without a network.
if (import.meta.env.PROD) navigator.serviceWorker?.register('/sw.js')

// When one tab signs in or out, the others follow.
addEventListener('storage', ({ key }) => key === 'login' && location.reload())

function App() {
  // The page remembers who is signed in, so that it can start offline. The server trusts only its
  // cookie.
  const [login, setLogin] = useState<Login | null>(() => JSON.parse(localStorage.login ?? 'null'))
  const remember = (login: Login | null) => {
    localStorage.login = JSON.stringify(login)
    setLogin(login)
  }
  return login ? (
    <SignedIn login={login} onSignedOut={() => remember(null)} />
  ) : (
    <SignIn onSignedIn={remember} />
  )
}

function SignedIn({ login, onSignedOut }: { login: Login; onSignedOut(): void }) {
  const [waypost, { state, error, retry, signOut: deleteData }] = useWaypost('/edge', {
    features: [mail],
    token: () => fetch('/api/token'),
    identity: { name: login.userId, secret: () => fetch('/api/identity-secret') },
  })
  // The cookie is valid until the server ends the login, so the sign-in page must not appear before
  // that.
  const endLogin = () => api('POST', '/api/logout').then(onSignedOut)
  const [signOut, signingOut] = useAction(async (discardUnsent: boolean) => {
    await deleteData({ discardUnsent })
    await endLogin()
  })
  const hasLoginEnded = error?.code === 'not-allowed'
  const isRemoved = error?.code === 'device-removed'
  const [signInAgain, signingIn] = useAction(async () => {
    if (!isRemoved) return endLogin()
    // The edge never admits a removed device again. Without its data, this browser counts as a new
    // device.
    await deleteData({ discardUnsent: true })
    // A device that was away during its removal hears of it only after the user has signed in
    // again.
    if ((await fetch('/api/token')).ok) retry()
    else await endLogin()
  })
  if (waypost && !hasLoginEnded)
    return <Workspace waypost={waypost} login={login} signOut={signOut} signingOut={signingOut} />
  const isOver = (state === 'closed' || hasLoginEnded) && !signingOut.isPending
  const isDataDeleted = error?.code === 'signed-out'
  const outcome = isDataDeleted ? 'You are still signed in' : 'This device is disconnected'
  const problem = signingIn.error ?? signingOut.error ?? (isDataDeleted ? undefined : error)
  return (
    <main className="welcome card stack">
      <h1>{isOver ? outcome : signingOut.isPending ? 'Signing out…' : 'Connecting…'}</h1>
      {!signingOut.isPending && <Problem error={problem} />}
      {isRemoved && (
        <p className="muted">Signing in again deletes any changes that this device has not sent.</p>
      )}
      {(error?.code === 'too-many-devices' || error?.code === 'storage-evicted') && (
        <button type="button" onClick={() => retry()}>
          Connect again
        </button>
      )}
      {isOver && (
        <button
          type="button"
          className="primary"
          disabled={signingIn.isPending}
          onClick={signInAgain}
        >
          {isDataDeleted ? 'Finish signing out' : 'Sign in again'}
        </button>
      )}
    </main>
  )
}

function SignIn({ onSignedIn }: { onSignedIn(login: Login): void }) {
  const [signIn, { isPending, error }] = useAction(async (userId: string) => {
    onSignedIn(await (await api('POST', '/api/login', { userId })).json())
  })
  return (
    <main className="welcome card stack">
      <h1>Sign in to Workspace</h1>
      <p className="muted">
        Chat, documents and files for your team. Open a private window to be a second person.
      </p>
      {TEAM.map(({ id, name }) => (
        <button key={id} type="button" disabled={isPending} onClick={() => signIn(id)}>
          <Avatar userId={id} /> Continue as {name}
        </button>
      ))}
      <Problem error={error} />
      <p className="notice">
        This is a demo login without passwords. Replace it in functions.ts before you deploy.
      </p>
    </main>
  )
}

createRoot($('#root')).render(
  <StrictMode>
    <App />
  </StrictMode>,
)
