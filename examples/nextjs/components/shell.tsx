// The frame around a signed-in user's pages. The provider follows the user's id.
'use client'
import Link from 'next/link'
import { useRouter } from 'next/navigation'
import { createContext, type ReactNode, useEffect } from 'react'
import { useWaypost, WaypostProvider } from 'waypost/react'
import { authClient } from '@/lib/auth-client.ts'
import { Avatar } from './avatar.tsx'

const edge = process.env.NEXT_PUBLIC_EDGE as string

export const UserContext = createContext({ id: '', name: '' })

export function Shell({
  user,
  children,
}: {
  user: { id: string; name: string }
  children: ReactNode
}) {
  const router = useRouter()
  const { data: login, isPending } = authClient.useSession()

  // The user may sign out in another tab, or the session may expire.
  useEffect(() => {
    if (!isPending && login?.user.id !== user.id) {
      router.refresh()
    }
  }, [isPending, login, user.id, router])

  return (
    <WaypostProvider edge={edge} auth="/api/waypost" userId={user.id}>
      <header className="top">
        <Link className="brand" href="/">
          Notebook
        </Link>
        <nav>
          <Link href="/">Pages</Link>
          <Link href="/private">Private</Link>
        </nav>
        <Avatar name={user.name} />
        <SignOut />
      </header>
      <UserContext value={user}>{children}</UserContext>
    </WaypostProvider>
  )
}

function SignOut() {
  const router = useRouter()
  const waypost = useWaypost()

  async function signOut() {
    try {
      // This deletes the user's keys and documents from the device. It refuses if that would lose
      // edits, or if the edge is down.
      await waypost.signOut()
    } catch (error) {
      if (
        !confirm(`Your pages stay on this device: ${(error as Error).message}. Sign out anyway?`)
      ) {
        return
      }
    }

    await authClient.signOut({ fetchOptions: { throw: true } })
    router.refresh()
  }

  return (
    <button type="button" onClick={() => signOut().catch(alert)}>
      Sign out
    </button>
  )
}
