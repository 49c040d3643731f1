// The top of a React page: the connection status, the people in the room, and any error.
import type { Handle } from 'waypost'
import { copyLink, lookOf, STATUS } from './ui.ts'

export function Header({
  title,
  names,
  room,
}: {
  title: string
  names: unknown[]
  room: Pick<Handle, 'state' | 'error'>
}) {
  return (
    <>
      <header className="bar">
        <h1 className="brand">{title}</h1>
        <span className={`status ${room.state}`} role="status">
          {STATUS[room.state]}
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
      {room.error && (
        <p className="notice row" role="alert">
          <span className="grow sentence">{room.error.message}</span>
          {room.state === 'closed' && (
            <button type="button" onClick={() => location.reload()}>
              Reload
            </button>
          )}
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
