// A page that uses the edge and the other routes of its Worker (worker.ts). Once it is deployed, it
// also starts without a network.
import { createClient } from 'waypost'
import { $, el, guestName, showError, showPeopleIn, showStatus } from '../shared/ui.ts'

// The build writes sw.js.
if (import.meta.env.PROD) {
  navigator.serviceWorker?.register('/sw.js')
}

async function call(path: string, init: RequestInit) {
  const response = await fetch(path, init)
  if (!response.ok) {
    throw new Error(await response.text())
  }

  return response
}

async function logIn() {
  const token = await (await call('/auth/login', { method: 'POST' })).text()
  const { user } = await (
    await call('/api/me', { headers: { Authorization: `Bearer ${token}` } })
  ).json()
  $('#user').textContent = `You are ${user}.`
}

async function resize(body: File) {
  const src = URL.createObjectURL(
    await (await call('/api/thumbnail', { method: 'POST', body })).blob(),
  )
  $('#thumbnail').replaceChildren(
    Object.assign(el('img', ''), { src, alt: `Thumbnail of ${body.name}` }),
  )
}

const image = $<HTMLInputElement>('#image')
$('#login').onclick = () => logIn().catch(showError)
$('#choose').onclick = () => image.click()
image.onchange = () => image.files?.[0] && resize(image.files[0]).catch(showError)

const waypost = createClient({ edge: '/edge' })
const room = waypost.room('visitors', { presence: { name: guestName() } })
room.on('state', showStatus)
showPeopleIn(room)
