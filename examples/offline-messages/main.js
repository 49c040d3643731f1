// Messages to a friend who may be offline. The edge stores them, but cannot read them.
import { connect } from 'waypost'

const form = document.querySelector('form')

function show(text) {
  const line = document.createElement('li')
  line.textContent = text
  document.querySelector('#messages').append(line)
  return line
}

// Kept on this device, so this page has the same id tomorrow.
// Everyone who uses this browser shares this identity. With logins, pass `{ name: user.id, secret }` instead.
const waypost = await connect('/edge', { identity: 'guest' })
const mail = waypost.channel('messages')
mail.on('message', (text, { from }) => {
  show(`Friend: ${text}`)
  writeTo(from.id)
})

document.querySelector('#me').textContent = `${location.origin}${location.pathname}#${waypost.id}`

function writeTo(friend) {
  form.hidden = false
  form.onsubmit = async (event) => {
    event.preventDefault()
    const line = show(`You: ${form.elements.text.value}`)
    const { via } = await mail.send(form.elements.text.value, { to: friend })
    line.textContent += via === 'mailbox' ? ' (waits for your friend)' : ' (has arrived)'
    form.reset()
  }
}
// The link of a friend ends in the friend's id.
if (location.hash.length > 1 && location.hash.slice(1) !== waypost.id) writeTo(location.hash.slice(1))
