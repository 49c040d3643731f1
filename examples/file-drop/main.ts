// A file drop. Files go from this tab to everyone who opens its link, and no server stores them.
import { renderSVG } from 'uqr'
import { createClient, type Peer, type Transfer } from 'waypost'
import {
  $,
  copyLink,
  el,
  guestName,
  lookOf,
  secretInUrl,
  showPeopleIn,
  showStatus,
} from '../shared/ui.ts'

const secret = secretInUrl()
$<HTMLImageElement>('#qr').src =
  `data:image/svg+xml,${encodeURIComponent(renderSVG(location.href, { border: 3 }))}`
$<HTMLInputElement>('#link').value = location.href
$('#local').hidden = location.hostname !== 'localhost'
$('#invite').onclick = copyLink

// The edge never sees a password. But passwords need HTTPS, which `npx waypost dev --host` lacks,
// so there the secret becomes the room's name.
const waypost = createClient({ edge: '/edge' })
const presence = { name: guestName() }
const room = isSecureContext
  ? waypost.room('drop', { password: secret, presence })
  : waypost.room(`drop-${secret}`, { presence })
room.on('state', showStatus)
showPeopleIn(room)

const files = room.channel('files')

/** Sends a file to everyone who is here, and to everyone who comes later. */
function share(file: File) {
  const card = showFile(file)
  const send = (to: Peer) =>
    showTransfer(card, 'to', to, (options) => files.sendFile(file, { to, ...options }))
  room.peers.forEach(send)
  room.on('join', send)
}

files.on('file', (offer, { from }) => {
  const card = showFile(offer)
  showTransfer(card, 'from', from, async (options) => {
    const file = await offer.accept(options)
    const href = URL.createObjectURL(file)
    $('.row', card).append(
      Object.assign(el('a', 'button primary', 'Save'), { href, download: file.name }),
    )
  })
})

function showFile({ name, size }: { name: string; size: number }) {
  const shownSize = size < 1e6 ? `${Math.ceil(size / 1e3)} kB` : `${(size / 1e6).toFixed(1)} MB`
  const title = el('span', 'grow', el('b', '', name), ' ', el('small', '', shownSize))
  const card = el('li', 'card stack', el('div', 'row', title))
  $('#files').prepend(card)

  return card
}

/**
 * Runs a transfer, and shows its progress and its outcome. It pauses during an outage, and fails
 * after a minute without progress.
 */
function showTransfer(
  card: Element,
  direction: 'to' | 'from',
  peer: Peer,
  run: (options: Transfer) => Promise<void>,
) {
  const who = `${direction} ${lookOf(peer.presence.name).name}`
  const label = el('small', '', `${direction === 'to' ? 'Sending' : 'Receiving'} ${who}`)
  const progress = Object.assign(el('progress', ''), { value: 0, ariaLabel: label.textContent })
  const line = card.appendChild(el('div', 'row transfer', label, progress))
  run({ timeoutMs: 60_000, onProgress: (value) => Object.assign(progress, { value }) })
    .then(() => label.replaceChildren(`✓ ${direction === 'to' ? 'Sent' : 'Received'} ${who}`))
    .catch((error) => {
      line.classList.add('failed')
      label.replaceChildren(`The transfer ${who} failed: ${error.message}`)
    })
    .finally(() => progress.remove())
}

const input = $<HTMLInputElement>('[type=file]')
input.disabled = false
input.onchange = () => {
  for (const file of input.files ?? []) {
    share(file)
  }

  input.value = ''
}
document.ondragover =
  document.ondragleave =
  document.ondrop =
    (event) => {
      event.preventDefault()
      $('.drop').classList.toggle('over', event.type === 'dragover')

      if (event.type === 'drop') {
        for (const file of event.dataTransfer?.files ?? []) {
          share(file)
        }
      }
    }
