// The Doctor page, which explains why this browser can or cannot connect. It runs its checks when
// it opens, and again on request.

import { useCallback, useLayoutEffect, useRef, useState } from 'hono/jsx/dom'
import type { CheckState, Finding } from '../../client/core/doctor/finding.ts'
import { announce } from '../ui/announce.ts'
import { handleSubmit, VERBATIM } from '../ui/form.tsx'
import { type Label, Panel, Pill } from '../ui/panel.tsx'
import { examineBrowser } from './browser.ts'

const LABELS: Readonly<Record<CheckState, Label>> = {
  ok: { tone: 'good', text: 'OK' },
  warn: { tone: 'warning', text: 'Warning' },
  bad: { tone: 'bad', text: 'Failed' },
  skipped: { tone: 'quiet', text: 'Skipped' },
}

const NO_TOKEN = ''
const COPIED_FOR_MS = 2_000

export function Page() {
  const { findings, conclusion, needsToken, run } = useChecks()
  const tokenInput = useRef<HTMLInputElement>(null)
  const details = useRef<HTMLDetailsElement>(null)
  const isBusy = conclusion === undefined

  function runAgain() {
    void run(tokenInput.current?.value.trim() ?? '')
  }

  // Without access to the clipboard, we select the report, so that the user can copy it.
  function selectReport() {
    if (details.current?.lastChild) {
      details.current.open = true
      getSelection()?.selectAllChildren(details.current.lastChild)
    }
  }

  return (
    <Panel id="doctor-panel" title="Doctor" class="doctor">
      <p class="doctor-verdict" id="verdict" role="status">
        {conclusion?.verdict ?? 'Running checks…'}
      </p>
      <div class="doctor-actions">
        <button type="button" class="primary" disabled={isBusy} onClick={runAgain}>
          Run again
        </button>
        <CopyButton report={conclusion?.report} onNoClipboard={selectReport} />
      </div>
      <form class="field" hidden={!needsToken} onSubmit={handleSubmit(runAgain)}>
        <label for="doctor-token">A user’s token (optional)</label>
        <span class="joined-input">
          <input ref={tokenInput} id="doctor-token" type="password" {...VERBATIM} />
          <button type="submit" disabled={isBusy}>
            Check
          </button>
        </span>
      </form>
      <ul class="findings" id="findings" aria-label="Results" aria-busy={isBusy ? 'true' : 'false'}>
        {findings.map((finding) => (
          <FindingItem key={finding.id} {...finding} />
        ))}
      </ul>
      <details ref={details} id="report-details">
        <summary>Text report (no secrets or full IP addresses)</summary>
        <pre id="report">{conclusion?.report}</pre>
      </details>
    </Panel>
  )
}

interface Conclusion {
  readonly verdict: string
  readonly report?: string
}

/** Runs the checks once, and again on `run`. `conclusion` is undefined while they are running. */
function useChecks() {
  const [findings, setFindings] = useState<readonly Finding[]>([])
  const [conclusion, setConclusion] = useState<Conclusion | undefined>(undefined)
  const [needsToken, setNeedsToken] = useState(false)

  const run = useCallback(async (token: string) => {
    setFindings([])
    setConclusion(undefined)

    function addFinding(finding: Finding) {
      setFindings((earlier) => [...earlier, finding])

      // Only an edge that requires tokens has this check, so only then do we ask for one.
      if (finding.id === 'token') {
        setNeedsToken(true)
      }
    }

    try {
      setConclusion(await examineBrowser(token, addFinding))
    } catch (error) {
      setConclusion({ verdict: `The checks could not finish: ${(error as Error).message}` })
    }
  }, [])

  useLayoutEffect(() => {
    void run(NO_TOKEN)
  }, [run])

  return { findings, conclusion, needsToken, run }
}

function FindingItem({ id, state, title, what, advice }: Finding) {
  const { tone, text } = LABELS[state]

  return (
    <li class="finding" data-id={id} data-state={state}>
      <h3 class="title">{title}</h3>
      <Pill tone={tone}>{text}</Pill>
      <p class="what">{what}</p>
      {advice && <p class="advice">{advice}</p>}
    </li>
  )
}

function CopyButton(props: { report: string | undefined; onNoClipboard(): void }) {
  const [isCopied, setCopied] = useState(false)

  async function copy() {
    try {
      await navigator.clipboard.writeText(props.report ?? '')
    } catch {
      props.onNoClipboard()
      return
    }

    setCopied(true)
    announce('Report copied')
    setTimeout(() => setCopied(false), COPIED_FOR_MS)
  }

  return (
    <button type="button" disabled={props.report === undefined} onClick={copy}>
      {isCopied ? 'Copied' : 'Copy report'}
    </button>
  )
}
