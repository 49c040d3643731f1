// Tests the dashboard's list of topics.
import { expect, it, onTestFinished } from 'vitest'
import { seriousFindings } from '../../../dashboard/axe.ts'
import { startEdgeWithDashboard } from '../../../dashboard/edge-with-dashboard.ts'
import { OperatorPage } from '../../../dashboard/network-page.ts'
import { TestBrowser } from '../../../support/pages/browser.ts'
import { subscribe } from '../subscribers.ts'

it('lists a topic with its size, rate and topology, and renders its name as plain text', async () => {
  const vars = { NETWORK_VIEW: 'open', REPORT_EVERY_MS: 200, TEST_TOPIC_SOCKETS_MAX: 2 }
  const [edge, browser] = await Promise.all([startEdgeWithDashboard(vars), TestBrowser.launch()])
  onTestFinished(async () => void (await Promise.all([browser.close(), edge.stop()])))
  const name = '<b>news</b>'
  const { topic } = await subscribe(edge.url, name)

  for (let i = 0; i < 2; i++) {
    await subscribe(edge.url, name)
  }

  const talking = setInterval(() => topic.send('news').catch(() => {}), 100)
  onTestFinished(() => clearInterval(talking))
  const tab = await OperatorPage.open(browser, edge.url, '#network')
  await expect
    .poll(() => tab.find('#topic-rows tr > *').allTextContents(), { timeout: 60_000 })
    .toEqual([
      name,
      '3',
      expect.stringMatching(/[1-9]/),
      'Tree of 2 relays',
      expect.stringMatching(/ago$/),
    ])

  expect([await seriousFindings(tab.page), tab.errors]).toEqual([[], []])
})
