// Small components and helpers that all views use. None of them touches Waypost.
import { type ReactNode, useState, useSyncExternalStore } from 'react'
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
  if (error === undefined) return null
  return (
    <p role="alert" className="notice row wrap">
      <span className="grow sentence">{error.message}</span>
      {children}
    </p>
  )
}

export function Heading({ title, children }: { title: string; children?: ReactNode }) {
  return (
    <header className="heading">
      <h1>{title}</h1>
      <p className="muted">{children}</p>
    </header>
  )
}

export interface Message {
  readonly id: string
  readonly from: string
  readonly text: string
  readonly sentAt: number
  readonly note?: string | undefined
}

export function timeOf(time: Date | number): string {
  const date = new Date(time)
  const isToday = date.toDateString() === new Date().toDateString()
  return date.toLocaleString([], { timeStyle: 'short', ...(!isToday && { dateStyle: 'medium' }) })
}

/** With `isShared`, everyone's cursor can point at the messages. */
export function Messages({
  messages,
  empty,
  isShared,
}: {
  messages: readonly Message[] | undefined
  empty: string
  isShared?: boolean
}) {
  return (
    // biome-ignore lint/a11y/noNoninteractiveTabindex: keyboard users must be able to scroll the log
    <div className="log" role="log" aria-label="Messages" tabIndex={0}>
      {!messages?.length && <Empty icon="chat">{messages ? empty : 'Loading…'}</Empty>}
      <ul className="stack">
        {messages?.map(({ id, from, text, sentAt, note }) => (
          <li key={id} className="post row" data-anchor={isShared ? id : undefined}>
            <Avatar userId={from} />
            <div className="grow">
              <b>{person(from).name}</b>{' '}
              <small>{[timeOf(sentAt), note].filter(Boolean).join(' · ')}</small>
              <p>{text}</p>
            </div>
          </li>
        ))}
      </ul>
    </div>
  )
}

export function Composer({
  label,
  disabled,
  onSend,
  onTyping,
}: {
  label: string
  disabled: boolean
  onSend(text: string): void
  onTyping?(isTyping: boolean): void
}) {
  return (
    <form className="row" action={(form) => onSend(String(form.get('text')))}>
      <input
        name="text"
        className="grow"
        aria-label={label}
        placeholder={label}
        autoComplete="off"
        maxLength={4000}
        required
        onChange={({ target }) => onTyping?.(target.value !== '')}
        onBlur={() => onTyping?.(false)}
      />
      <button type="submit" className="primary" disabled={disabled}>
        Send
      </button>
    </form>
  )
}

export interface ActionState {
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
export async function api(method: string, path: string, body?: object): Promise<Response> {
  const response = await fetch(path, { method, body: body ? JSON.stringify(body) : null }).catch(
    (cause) => {
      throw new Error('The server cannot be reached.', { cause })
    },
  )
  if (!response.ok) throw new Error(await response.text())
  return response
}

/** The address of a view, such as `#messages/bob`. */
export const hrefOf = (view: string, target = '') => `#${view}/${encodeURIComponent(target)}`

export function useRoute() {
  const hash = useSyncExternalStore(onHashChange, () => location.hash)
  const [view, target = ''] = hash.slice(1).split('/')
  return { view: view || 'chat', target: decodeURIComponent(target) }
}

function onHashChange(listener: () => void) {
  addEventListener('hashchange', listener)
  return () => removeEventListener('hashchange', listener)
}
