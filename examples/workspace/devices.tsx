// The user's devices, and what to do when one of them is lost or stolen.
import { useDevices, useWaypost } from 'waypost/react'
import { type Device, removeDevice, replaceIdentity, signOutEverywhere } from 'waypost/users'
import { Heading, Icon, Problem, post, timeOf, useAction } from './components.tsx'

interface Props {
  onNotice(text: string): void
}

export function Devices({ onNotice }: Props) {
  const waypost = useWaypost()
  const [devices, { error, refresh }] = useDevices()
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
      {devices === undefined && <p className="muted">Loading…</p>}
      <ul className="stack">
        {devices?.map((device) => (
          <li key={device.id} className="device card row">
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
      <Emergency onNotice={onNotice} />
    </>
  )
}

function Emergency({ onNotice }: Props) {
  const waypost = useWaypost()
  const [signOut, signingOut] = useAction(() => signOutEverywhere(waypost))

  const [replace, replacing] = useAction(async () => {
    if (!confirm('Sign out all your other devices, and replace your keys?')) {
      return
    }

    // Only a fresh login may replace the keys, or the thief could do it too. A real application
    // asks for the password here.
    await post('/api/login', { userId: waypost.userId })
    const { lost } = await replaceIdentity(waypost)

    const losses = lost.length > 0 ? ` Documents that could not be moved: ${lost.length}.` : ''
    onNotice(`You have new keys. Check who is a member of your documents.${losses}`)
  })

  const isPending = signingOut.isPending || replacing.isPending
  return (
    <section className="emergency stack" aria-label="If something has gone wrong">
      <h2>If something has gone wrong</h2>
      <div className="row wrap">
        <p className="grow muted">End all your logins, including this one.</p>
        <button type="button" className="danger" disabled={isPending} onClick={() => signOut()}>
          Sign out everywhere
        </button>
      </div>
      <div className="row wrap">
        <p className="grow muted">
          A thief has your keys. Get new ones, and move your documents to them.
        </p>
        <button type="button" className="danger" disabled={isPending} onClick={() => replace()}>
          {replacing.isPending ? 'Replacing your keys…' : 'My device was stolen'}
        </button>
      </div>
      <Problem error={replacing.error ?? signingOut.error} />
    </section>
  )
}
