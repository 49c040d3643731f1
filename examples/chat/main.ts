// A chat with typing indicators and reactions. Everyone who opens this page is in the same room.
import { createClient } from 'waypost'
import {
  $,
  avatar,
  copyLink,
  el,
  guestName,
  lookOf,
  showPeopleIn,
  showStatus,
} from '../shared/ui.ts'

const REACTIONS = ['❤️', '😂', '🎉', '👍']
const nameInput = $<HTMLInputElement>('#name')
const textInput = $<HTMLInputElement>('#text')
nameInput.value = guestName()
$('#invite').onclick = copyLink
$('#deploy-hint').hidden = import.meta.env.PROD

// The room is usable at once. It keeps trying to join through any outage, and `state` says how it
// is doing.
const waypost = createClient({ edge: '/edge' })
const room = waypost.room('lobby', { presence: { name: nameInput.value, isTyping: false } })
room.on('state', showStatus)
showPeopleIn(room)
$<HTMLFieldSetElement>('fieldset').disabled = false

// Presence is the state that each peer shows to the others.
nameInput.oninput = () => room.updatePresence({ name: nameInput.value })
textInput.oninput = () => room.updatePresence({ isTyping: textInput.value !== '' })
room.on('change', () => {
  const typist = room.peers.find(({ presence }) => presence.isTyping)
  $('#typing').textContent = typist ? `${lookOf(typist.presence.name).name} is typing…` : ''
})

// A channel carries messages to everyone else in the room.
const chat = room.channel<string>('chat')
chat.on('message', (text, { from }) => void showMessage(from.presence.name, text))

$('form').onsubmit = (event) => {
  event.preventDefault()
  const { item, label } = showMessage(nameInput.value, textInput.value)
  item.classList.add('own')
  label.textContent = 'Sending…'
  chat.send(textInput.value).then(
    () => label.replaceChildren('You'),
    (error) => label.replaceChildren(`Not confirmed: ${error.message}`),
  )
  textInput.value = ''
  room.updatePresence({ isTyping: false })
}

function showMessage(name: string | undefined, text: string) {
  const label = el('small', '', lookOf(name).name)
  const item = el('li', 'message', avatar(name), label, el('p', '', text))
  $('#messages').append(item)

  return { item, label }
}

// A late reaction is worthless, so these are sent unreliably.
const reactions = room.channel<string>('reactions')
reactions.on('message', showReaction)

for (const emoji of REACTIONS) {
  const button = $('#reactions').appendChild(el('button', 'quiet', emoji))
  button.onclick = () => {
    showReaction(emoji)
    reactions.send(emoji, { reliable: false }).catch(console.warn)
  }
}

function showReaction(emoji: string) {
  if (!REACTIONS.includes(emoji)) {
    return
  }

  const element = $('main').appendChild(el('span', 'reaction', emoji))
  element.style.right = `${5 + Math.random() * 30}%`
  element.onanimationend = () => element.remove()
}
