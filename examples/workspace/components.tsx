// Small components and helpers that all views use. None of them touches Waypost.
import { Component, type ReactNode, useState, useSyncExternalStore } from 'react'
import { person } from './team.ts'

export function Avatar({ userId, isOnline }: { userId: string | undefined; isOnline?: boolean }) {
  const { name, color } = person(userId)
  return (
    <span
      className={isOnline ? 'avatar online' : 'avatar'}
      style={{ backgroundColor: color }}
      aria-hidden
    >
      {name[0]}
    </span>
  )
}

const ICONS = {
  board: 'M4 5h4v14H4zM10 5h4v9h-4zM16 5h4v6h-4z',
  photo: 'M4 5h16v14H4zM4 16l5-5 4 4 2-2 5 5M15 9h.01',
  close: 'M7 7l10 10M17 7L7 17',
  chat: 'M4 6a2 2 0 0 1 2-2h12a2 2 0 0 1 2 2v9a2 2 0 0 1-2 2H9l-5 4z',
  files: 'M3 7a2 2 0 0 1 2-2h4l2 3h8a2 2 0 0 1 2 2v8a2 2 0 0 1-2 2H5a2 2 0 0 1-2-2z',
  devices: 'M5 16V7a2 2 0 0 1 2-2h10a2 2 0 0 1 2 2v9zM2 19.5h20',
  document: 'M7 3h7l5 5v11a2 2 0 0 1-2 2H7a2 2 0 0 1-2-2V5a2 2 0 0 1 2-2zM9 12h6M9 16h4',
  add: 'M12 5v14M5 12h14',
  menu: 'M4 7h16M4 12h16M4 17h16',
}

export function Icon({ name }: { name: keyof typeof ICONS }) {
  return (
    <svg className="icon" viewBox="0 0 24 24" aria-hidden="true">
      <path d={ICONS[name]} />
    </svg>
  )
}

export function Empty({ icon, children }: { icon: keyof typeof ICONS; children: ReactNode }) {
  return (
    <p className="empty">
      <Icon name={icon} />
      {children}
    </p>
  )
}

export function Problem({ error, children }: { error: Error | undefined; children?: ReactNode }) {
  if (error === undefined) {
    return null
  }

  return (
    <p role="alert" className="notice row wrap">
      <span className="grow sentence">{error.message}</span>
      {children}
    </p>
  )
}

/** Shows an error that has been thrown while rendering. Trying again mounts the children afresh. */
export class ErrorBoundary extends Component<
  { children: ReactNode },
  { error: Error | undefined }
> {
  override state: { error: Error | undefined } = { error: undefined }
  static getDerivedStateFromError = (error: Error) => ({ error })

  override render() {
    if (this.state.error === undefined) {
      return this.props.children
    }

    return (
      <main className="welcome card stack">
        <Problem error={this.state.error} />
        <button type="button" onClick={() => this.setState({ error: undefined })}>
          Try again
        </button>
      </main>
    )
  }
}

interface HeadingProps {
  title: string
  action?: ReactNode
  children?: ReactNode
}

export function Heading({ title, action, children }: HeadingProps) {
  return (
    <header className="heading row wrap">
      <div className="grow">
        <h1>{title}</h1>
        <p className="muted">{children}</p>
      </div>
      {action}
    </header>
  )
}

export function timeOf(time: Date | number): string {
  const date = new Date(time)
  const isToday = date.toDateString() === new Date().toDateString()
  return date.toLocaleString([], { timeStyle: 'short', ...(!isToday && { dateStyle: 'medium' }) })
}

interface ActionState {
  readonly isPending: boolean
  readonly error?: Error & { readonly code?: string }
}

/** Runs what a button does, and tracks whether it is in progress or has failed. */
export function useAction<Args extends unknown[]>(action: (...args: Args) => Promise<unknown>) {
  const [state, setState] = useState<ActionState>({ isPending: false })

  const run = (...args: Args) => {
    setState({ isPending: true })
    action(...args).then(
      () => setState({ isPending: false }),
      (error) => setState({ isPending: false, error }),
    )
  }

  return [run, state] as const
}

/** Calls the application's own server. */
export async function post(path: string, body: object = {}): Promise<void> {
  const request = { method: 'POST', body: JSON.stringify(body) }
  const response = await fetch(path, request).catch((cause) => {
    throw new Error('The server cannot be reached.', { cause })
  })

  if (!response.ok) {
    throw new Error(await response.text())
  }
}

/** The address of a view, such as `#messages/bob`. */
export const hrefOf = (view: string, target = '') => `#${view}/${encodeURIComponent(target)}`

export function useRoute() {
  const hash = useSyncExternalStore(onHashChange, () => location.hash)
  const [view, target = ''] = hash.slice(1).split('/')
  return { view: view || 'board', target: decodeURIComponent(target) }
}

function onHashChange(listener: () => void) {
  addEventListener('hashchange', listener)
  return () => removeEventListener('hashchange', listener)
}
