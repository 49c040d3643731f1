// A React page that has nothing but `auth`, for login.browser.test.ts.

import { createElement, StrictMode } from 'react'
import { createRoot } from 'react-dom/client'
import { useWaypost } from '../../client/react.ts'
import { replaceIdentity } from '../../client/users.ts'

/** Everything that the page has shown, so that a test can see a login page that only flashes. */
export const shown: string[] = []

function Session({ edge }: { edge: string }) {
  const [waypost, { error, retry, signOut }] = useWaypost(edge, { auth: '/api/waypost' })
  const replace = () => waypost && replaceIdentity(waypost)
  Object.assign(globalThis, { waypost, retry, signOut, replace })

  const text = waypost?.userId ?? error?.code ?? 'connecting'
  shown.push(text)
  return createElement('p', null, text)
}

export function render(edge: string): void {
  createRoot(document.body).render(
    createElement(StrictMode, null, createElement(Session, { edge })),
  )
}
