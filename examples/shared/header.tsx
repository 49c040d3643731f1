// The top of a React page: the connection status, the people in the room, and any error.
import type { HandleStatus } from 'waypost/react'
import { copyLink, lookOf, STATUS } from './ui.ts'

export function Header({
  title,
  names,
  status,
}: {
  title: string
  names: unknown[]
  status: HandleStatus
}) {
  return (
    <>
      <header className="bar">
        <h1 className="brand">{title}</h1>
        <span className={`status ${status.state}`} role="status">
          {STATUS[status.state]}
        </span>
        <div id="people" className="people">
          {names.slice(0, 4).map((name, index) => (
            // biome-ignore lint/suspicious/noArrayIndexKey: names are not unique, and an avatar has no state
            <Avatar key={index} name={name} />
          ))}
          <small>{names.length} here</small>
        </div>
        <button type="button" onClick={copyLink}>
          Invite
        </button>
      </header>
      {status.error && (
        <p className="notice row" role="alert">
          <span className="grow sentence">{status.error.message}</span>
          <button type="button" onClick={status.retry}>
            Try again
          </button>
        </p>
      )}
    </>
  )
}

export function Avatar(props: { name: unknown }) {
  const { name, color, face } = lookOf(props.name)
  return (
    <span
      className="avatar"
      role="img"
      aria-label={name}
      title={name}
      style={{ backgroundColor: color }}
    >
      {face}
    </span>
  )
}
