// A video call for a few people. Everyone who has the page's link can join.
import { createClient, type Room } from 'waypost'
import { openCall } from 'waypost/calls'
import {
  $,
  avatar,
  copyLink,
  el,
  guestName,
  lookOf,
  secretInUrl,
  showError,
  showPeopleIn,
  showStatus,
} from '../shared/ui.ts'

interface Presence {
  name: string
  isMuted?: boolean
  isHidden?: boolean
}

/** Names our own tile, which shows the camera before we have joined. */
const SELF = 'self'

const waypost = createClient({ edge: '/edge' })

// Each password leads to a room of its own, and the edge never sees it.
const password = secretInUrl()
const nameInput = $<HTMLInputElement>('#name')
const joinButton = $<HTMLButtonElement>('#join')
nameInput.value = guestName()
$('#invite').onclick = copyLink

$('form').onsubmit = async (event) => {
  event.preventDefault()
  joinButton.disabled = true
  await join().catch(showError)
  joinButton.disabled = false
}

async function join() {
  if (!isSecureContext) {
    throw new Error('The camera works only over HTTPS, or on localhost.')
  }

  const camera = await navigator.mediaDevices
    .getUserMedia({ audio: true, video: true })
    .catch((cause) => {
      throw new Error(`The camera or the microphone is not available: ${cause.message}`, { cause })
    })

  const room = waypost.room<Presence>('call', { password, presence: { name: nameInput.value } })
  const call = openCall(room)
  call.share(camera) // Peers who join later get the stream too.

  Object.assign($<HTMLVideoElement>('video', tileOf(SELF)), { srcObject: camera, muted: true })
  call.on('stream', (stream, { from }) => {
    $<HTMLVideoElement>('video', tileOf(from.connectionId)).srcObject = stream
  })

  room.on('leave', ({ connectionId }) => tileOf(connectionId).remove())
  room.on('change', () => render(room))
  room.on('state', showStatus)

  // The camera goes off if the room refuses us.
  room.signal.addEventListener('abort', () => {
    for (const track of camera.getTracks()) {
      track.stop()
    }
  })

  // A disabled track sends silence or black. Presence tells the others why.
  function update(changes: Partial<Presence>) {
    room.updatePresence(changes)

    for (const track of camera.getAudioTracks()) {
      track.enabled = !room.presence.isMuted
    }

    for (const track of camera.getVideoTracks()) {
      track.enabled = !room.presence.isHidden
    }
  }

  $('#mute').onclick = () => update({ isMuted: !room.presence.isMuted })
  $('#camera').onclick = () => update({ isHidden: !room.presence.isHidden })
  $('#leave').onclick = () => room.close().then(() => location.reload())

  for (const part of ['form', '#tiles', 'footer']) {
    $(part).toggleAttribute('hidden')
  }

  $('#mute').focus()
  showStatus(room.state, room.error)
  showPeopleIn(room)
  render(room)
}

function render(room: Room<Presence>) {
  const self = { connectionId: SELF, presence: room.presence }

  for (const { connectionId, presence } of [self, ...room.peers]) {
    const tile = tileOf(connectionId)
    $('.avatar', tile).replaceWith(avatar(presence.name))
    $('video', tile).style.opacity = presence.isHidden ? '0' : '1'
    $('figcaption', tile).textContent =
      lookOf(presence.name).name + (presence.isMuted ? ' · muted' : '')
  }

  const { isMuted, isHidden } = room.presence
  Object.assign($('#mute'), {
    textContent: isMuted ? 'Unmute' : 'Mute',
    className: isMuted ? 'off' : '',
  })
  Object.assign($('#camera'), {
    textContent: isHidden ? 'Start video' : 'Stop video',
    className: isHidden ? 'off' : '',
  })
}

/** Returns a person's tile, and creates it the first time. */
function tileOf(connectionId: string): HTMLElement {
  const existing = document.getElementById(`tile-${connectionId}`)
  if (existing) {
    return existing
  }

  const note = el('p', '', 'Connecting…')
  const video = Object.assign(el('video', ''), {
    autoplay: true,
    playsInline: true,
    onplaying: () => note.remove(),
  })

  // Unlike messages, audio and video cannot take the edge's relay.
  setTimeout(
    () => note.replaceChildren('No video yet. This network may need a TURN server.'),
    10_000,
  )
  const tile = el('figure', 'tile', avatar(''), note, video, el('figcaption', ''))
  tile.id = `tile-${connectionId}`

  return $('#tiles').appendChild(tile)
}
