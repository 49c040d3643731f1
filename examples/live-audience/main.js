// Thousands watch, some speak. Your server (worker.js) decides who may speak on the stage. Everyone may applaud.
import { connect } from 'waypost'
import { openTopic } from 'waypost/topics'

const [status, lines, form, clap, applause] = ['#status', '#stage', 'form', '#clap', '#applause'].map(
  (selector) => document.querySelector(selector),
)
const user = new URLSearchParams(location.search).get('user')

// The client tries again if this request fails. Status 401 or 403 refuses the user for good.
const token = () => fetch(`/api/token${location.search}`)

const waypost = await connect('/edge', { token })
const [stage, claps] = await Promise.all([openTopic(waypost, 'stage'), openTopic(waypost, 'applause')])

function showStatus() {
  status.textContent =
    stage.state === 'connected' ? `${stage.size.toLocaleString()} here` : `The stage is ${stage.state}`
}
stage.on('size', showStatus)
stage.on('state', showStatus)
showStatus()

function showLine(speaker, text) {
  lines.prepend(Object.assign(document.createElement('li'), { textContent: `${speaker}: ${text}` }))
  lines.children[200]?.remove()
}
// The server says who a speaker is. The speaker cannot change `userId`.
stage.on('message', (text, { from }) => showLine(from.userId, text))

form.hidden = user === null
form.onsubmit = async (event) => {
  event.preventDefault()
  const text = form.elements.text.value
  form.reset()
  await stage.send(text).then(
    () => showLine(user, text),
    (error) => showLine('Not sent', error.message),
  )
}

// A topic carries 100 messages a second. So in a crowd only a sample of the claps is sent, and each counts for many.
const weight = () => Math.ceil(claps.size / 20)
let total = 0
function count(more) {
  total += more
  applause.textContent = `${total.toLocaleString()} 👏`
}
claps.on('message', () => count(weight()))
clap.disabled = false
clap.onclick = () => {
  count(1)
  if (Math.random() * weight() < 1) claps.send(true, { reliable: false }).catch(() => {})
}
