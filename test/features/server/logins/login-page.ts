// A React page that has nothing but `auth`, for login.browser.test.ts.

import { createElement, StrictMode, Suspense, useState } from 'react'
import { createRoot, type Root } from 'react-dom/client'
import {
  useDocument,
  useRetry,
  useRoom,
  useWaypost,
  WaypostProvider,
  type WaypostProviderProps,
} from '../../../../client/react.ts'
import { replaceIdentity } from '../../../../client/users.ts'

/** Everything that the page has shown, so that a test can see a login page that only flashes. */
export const shown: string[] = []

let root: Root | undefined
let mountCount = 0
let hasBoard = false

function Board() {
  const board = useDocument(useRoom('acme/board', { password: 'of this test' }))
  Object.assign(globalThis, { board })
  return createElement('h1', null, board.role)
}

function Session({ label }: { label: string }) {
  const waypost = useWaypost()
  const [mount] = useState(() => ++mountCount)
  const retry = useRetry()
  const replace = () => replaceIdentity(waypost)
  const [, renderAgain] = useState({})
  const showBoard = () => {
    hasBoard = true
    renderAgain({})
  }
  Object.assign(globalThis, { waypost, retry, signOut: waypost.signOut, replace, mount, showBoard })

  const text = label + (waypost.error?.code ?? waypost.userId ?? 'loading')
  shown.push(text)

  const fallback = createElement('h1', null, 'no board')
  const board = hasBoard && createElement(Suspense, { fallback }, createElement(Board))
  return createElement('main', null, createElement('p', null, text), board)
}

/** With `userId`, the text begins with that prop. */
export function render(edge: string, props: Pick<WaypostProviderProps, 'userId'> = {}): void {
  const session = createElement(Session, { label: 'userId' in props ? `${props.userId}: ` : '' })
  const page = createElement(WaypostProvider, { edge, auth: '/api/waypost', ...props }, session)

  root ??= createRoot(document.body)
  root.render(createElement(StrictMode, null, page))
}
