// The user's devices. Removing one ends its login, closes its connections and stops its mail.
import type { Waypost } from 'waypost'
import { useDevices } from 'waypost/react'
import { type Device, removeDevice } from 'waypost/users'
import { Heading, Icon, Problem, timeOf, useAction } from './components.tsx'

export function Devices({ waypost }: { waypost: Waypost }) {
  const [devices, { error, refresh }] = useDevices(waypost)
  const [remove, removing] = useAction(async ({ id }: Device) => {
    await removeDevice(waypost, id)
    refresh()
  })
  return (
    <>
      <Heading title="Your devices">
        A device that you remove is signed out, and gets nothing new. It keeps what it already has.
      </Heading>
      <Problem error={removing.error ?? error} />
      {devices === undefined && <p className="empty">Loading…</p>}
      <ul className="stack">
        {devices?.map((device) => (
          <li key={device.id} className="card row">
            <Icon name="devices" />
            <span className="grow">
              <b>{device.name}</b>
              <br />
              <small>
                Added {timeOf(device.enrolledAt)} · last seen {timeOf(device.seenAt)}
                {device.replacedAt && ' · gets no messages until it connects again'}
              </small>
            </span>
            {device.isCurrent ? (
              <span className="badge">This device</span>
            ) : (
              <button
                type="button"
                className="danger"
                disabled={removing.isPending}
                onClick={() => remove(device)}
              >
                Remove
              </button>
            )}
          </li>
        ))}
      </ul>
    </>
  )
}
