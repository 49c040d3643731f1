// A React page that has nothing but `auth`, for login.browser.test.ts.

import { createElement, StrictMode, useState } from 'react'
import { createRoot, type Root } from 'react-dom/client'
import {
  useRetry,
  useWaypost,
  WaypostProvider,
  type WaypostProviderProps,
} from '../../client/react.ts'
import { replaceIdentity } from '../../client/users.ts'

/** Everything that the page has shown, so that a test can see a login page that only flashes. */
export const shown: string[] = []

let root: Root | undefined
let mountCount = 0

function Session({ label }: { label: string }) {
  const waypost = useWaypost()
  const [mount] = useState(() => ++mountCount)
  const retry = useRetry()
  const replace = () => replaceIdentity(waypost)
  Object.assign(globalThis, { waypost, retry, signOut: waypost.signOut, replace, mount })

  const text = label + (waypost.error?.code ?? waypost.userId ?? 'loading')
  shown.push(text)
  return createElement('p', null, text)
}

/** With `userId`, the text begins with that prop. */
export function render(edge: string, props: Pick<WaypostProviderProps, 'userId'> = {}): void {
  const session = createElement(Session, { label: 'userId' in props ? `${props.userId}: ` : '' })
  const page = createElement(WaypostProvider, { edge, auth: '/api/waypost', ...props }, session)

  root ??= createRoot(document.body)
  root.render(createElement(StrictMode, null, page))
}
