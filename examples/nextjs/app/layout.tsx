// Shows the sign-in form in place of any page, until someone is signed in.
import type { ReactNode } from 'react'
import { Shell } from '@/components/shell.tsx'
import { SignIn } from '@/components/sign-in.tsx'
import { getLogin } from '@/lib/auth.ts'
import icon from '../../shared/icon.svg'
import '../../shared/palette.css'
import './app.css'

export const metadata = { title: 'Notebook', icons: icon.src }
/** BlockNote needs this to keep its toolbar above a phone's keyboard. */
export const viewport = { interactiveWidget: 'resizes-content' }

export default async function Layout({ children }: { children: ReactNode }) {
  const login = await getLogin()
  const user = login && { id: login.user.id, name: login.user.name }

  return (
    <html lang="en">
      <body>{user ? <Shell user={user}>{children}</Shell> : <SignIn />}</body>
    </html>
  )
}
