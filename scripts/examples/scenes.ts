// What people do in each example before its screenshot. A scene returns the page to photograph.

import type { Page } from 'playwright-core'
import { drawDigit } from '../../test/examples/handwriting.ts'
import { createPage, draw, notesOf, serveFonts, signUp } from '../../test/examples/nextjs-app.ts'
import { click, converse, furnishWorkspace, type Open, shows } from './stage.ts'

async function trio(open: Open): Promise<[Page, Page, Page]> {
  const fox = await open('Curious Fox')
  const hash = await fox.evaluate(() => location.hash)
  const pages: [Page, Page, Page] = [
    fox,
    await open('Calm Panda', { hash }),
    await open('Lucky Frog', { hash }),
  ]

  for (const page of pages) {
    await shows(page, '3 here')
  }

  return pages
}

async function orderedDish(player: Page): Promise<string> {
  const order = await player.getByRole('heading', { name: 'please' }).innerText()
  return order.replace(', please!', '')
}

/** Points at each dish that the game orders, until the player has this many points. */
async function playUntil(player: Page, points: number): Promise<void> {
  const score = player.locator('.scores [data-self=true] b')

  while (Number(await score.innerText()) < points) {
    const name = await orderedDish(player)
    await player.getByRole('button', { name }).hover()
    await player.getByRole('heading', { name }).waitFor({ state: 'detached' })
  }

  await player.mouse.move(0, 0)
}

async function chat(open: Open): Promise<Page> {
  const [fox, panda, frog] = await trio(open)
  await converse('Message', [
    [panda, 'Wait, you built this today?'],
    [fox, 'It took three commands 😄'],
    [frog, 'It works on my phone too'],
    [fox, 'Pizza tonight to celebrate?'],
  ])

  await panda.getByRole('textbox', { name: 'Message' }).fill('Yes')
  await shows(fox, 'is typing')
  return fox
}

/** Runs in the page, and replaces the camera with a drawing of a person. */
function drawnCamera([wall, shirt, skin, hair]: readonly string[]): void {
  const shapes = [
    [wall, 'M0 0h640v480H0z'],
    ['#ffffff55', 'M470 50h130v170H470z'],
    [hair, 'M232 215c-14-150 190-150 176 0l-8 60H240z'],
    [shirt, 'M150 480c0-190 340-190 340 0z'],
    [skin, 'M295 280h50v62q-25 28-50 0zM248 205q60-10 100-50q14 36 44 50c6 140-150 140-144 0z'],
    ['#2b2233', 'M286 228a6 7 0 1 0 .1 0zM354 228a6 7 0 1 0 .1 0zM298 266q22 10 44 0q-22 30-44 0z'],
  ]

  navigator.mediaDevices.getUserMedia = async () => {
    const canvas = Object.assign(document.createElement('canvas'), { width: 640, height: 480 })
    const context = canvas.getContext('2d') as CanvasRenderingContext2D
    setInterval(() => {
      for (const [fillStyle, path] of shapes) {
        Object.assign(context, { fillStyle }).fill(new Path2D(path))
      }
    }, 200)

    return canvas.captureStream()
  }
}

export const SCENES: Readonly<Record<string, (open: Open) => Promise<Page>>> = {
  chat,

  async nextjs(open) {
    const options = { prepare: serveFonts }
    const [ada, bob] = [await open('Ada', options), await open('Bob', options)]

    for (const [page, name] of [
      [ada, 'Ada'],
      [bob, 'Bob'],
    ] as const) {
      await signUp(page, name)
      await createPage(page, 'Launch plan')
    }

    await notesOf(ada).click()
    await ada.keyboard.type('## Before Friday\n- Record the demo\nInvite the beta testers\n')
    await shows(bob, 'Invite the beta testers')

    await draw(ada, 'rectangle', [70, 150], [220, 230], 'Beta')
    await draw(ada, 'ellipse', [350, 260], [520, 360], 'Launch')
    await draw(bob, 'arrow', [225, 215], [355, 280])
    await bob.locator('canvas.interactive').hover({ position: { x: 250, y: 310 } })

    // BlockNote shows a name beside a caret only for a moment after it has moved.
    await notesOf(bob).locator('p').last().click()
    await bob.keyboard.type('Write the announcement')
    await shows(ada, 'Write the announcement')
    return ada
  },

  async cursors(open) {
    const [panda, frog] = [await open('Calm Panda'), await open('Lucky Frog')]
    await Promise.all([playUntil(panda, 3), playUntil(frog, 2)])

    // The picture shows what a player sees who has joined late.
    const fox = await open('Curious Fox')
    await playUntil(fox, 1)
    await panda.getByRole('button', { name: 'Sushi' }).hover({ position: { x: 30, y: 12 } })
    await frog.getByRole('button', { name: 'Tacos' }).hover({ position: { x: 140, y: 35 } })
    await fox.locator('.cursor').nth(1).waitFor({ state: 'attached' })

    // A choice that was made with the keyboard stays when the mouse leaves the picture.
    await fox.keyboard.press('Tab')
    await fox.getByRole('button', { name: await orderedDish(fox) }).focus()
    return fox
  },

  async editor(open) {
    const [fox, panda, frog] = await trio(open)
    await panda.getByRole('textbox').click()
    await panda.keyboard.type(
      '# A weekend in Lisbon\nWe land on **Friday at noon**, and the flat is ten minutes from the river.\n' +
        '## Things to do\n- Take tram 28 before the crowds\nEat pastéis de nata in Belém\nWatch the sunset from a rooftop',
    )
    await frog.getByText('from the river').click()
    await shows(fox, 'from a rooftop')
    await fox.locator('.collaboration-carets__label').nth(1).waitFor()

    return fox
  },

  async 'video-call'(open) {
    const camera = (colors: string[]) => (page: Page) => page.addInitScript(drawnCamera, colors)
    const ada = await open('Ada', { prepare: camera(['#ffd9c0', '#5b3fd6', '#c98a5e', '#2f1d18']) })
    const hash = await ada.evaluate(() => location.hash)
    const bob = await open('Bob', {
      hash,
      prepare: camera(['#bfe3dc', '#1b4f72', '#f2c6a0', '#a5622c']),
    })
    for (const page of [ada, bob]) {
      await click(page, 'Join the call')
    }

    await click(bob, 'Mute')
    await shows(ada, 'Bob · muted')
    await ada.waitForFunction(() => document.querySelector('.tile p') === null)

    return ada
  },

  async 'file-drop'(open) {
    const fox = await open('Curious Fox')
    const panda = await open('Calm Panda', { hash: await fox.evaluate(() => location.hash) })
    const file = (name: string, bytes: number) => ({
      name,
      mimeType: '',
      buffer: Buffer.alloc(bytes),
    })

    for (const page of [fox, panda]) {
      await shows(page, '2 here')
    }

    await fox.setInputFiles('[type=file]', file('Holiday photos.zip', 2_400_000))
    await shows(fox, 'Sent to')
    await panda.setInputFiles('[type=file]', file('Tickets.pdf', 184_000))
    await shows(fox, 'Received from')

    return fox
  },

  async training(open) {
    const fox = await open('Curious Fox')
    await fox.getByText(/Round [2-6]\d\d · 4/).waitFor({ timeout: 180_000 })
    await click(fox, 'Pause')
    await drawDigit(fox, 3)

    return fox
  },

  async seats(open) {
    const page = await open('Curious Fox')
    await shows(page, '4 of 16 seats')
    await click(page, '3B free')
    await shows(page, '11 of 16 seats')
    await page.getByRole('switch', { name: 'Ada' }).click()
    await page.getByRole('switch', { name: 'Ben' }).click()
    await click(page, '3A free')
    await page.locator('.vertex.pending').nth(1).waitFor()

    return page
  },

  async publish(open) {
    const author = await open('Curious Fox')
    await shows(author, 'Found version 1')
    await author
      .getByRole('textbox', { name: 'Ada’s note' })
      .fill('Board games on Friday\n\nWe meet at eight, at the café by the river. Bring a friend!')
    await click(author, 'Publish')
    await shows(author, 'Found version 2')
    await click(author, 'Take Ada offline')
    await shows(author, 'while Ada was offline')

    return author
  },

  async workspace(open) {
    const [ada, bob] = await furnishWorkspace(open)
    await bob.getByText('Invite the beta testers').click()
    await bob.keyboard.type(
      '\nWrite the announcement\n\n## On the day\nWe go live at **ten**, and celebrate at five.',
    )
    await bob.locator('.tiptap').hover({ position: { x: 300, y: 75 } })
    await shows(ada, 'at five')
    await ada.locator('.cursor').waitFor({ state: 'attached' })

    return ada
  },

  async worker(open) {
    const page = await open('Curious Fox')
    await shows(page, 'Online')
    await click(page, 'Log in')
    await shows(page, 'You are ada.')

    return page
  },

  async partykit(open) {
    const [fox, panda, frog] = await trio(open)
    await panda.getByLabel('Your bid').fill('240')
    await click(panda, 'Bid')
    await converse('Message', [
      [frog, 'That sunset would suit my kitchen'],
      [panda, 'Sorry, it’s mine'],
      [fox, 'We’ll see about that'],
    ])

    return fox
  },
}
