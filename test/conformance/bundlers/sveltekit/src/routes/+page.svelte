<script>
// The server imports Waypost too, when it renders this page.
import { onMount } from 'svelte'
import { exercise } from '../../shared/exercise.js'

onMount(() => {
  globalThis.outcome = exercise(new URLSearchParams(location.search).get('edge'))
})
</script>

<p>Rendered on the server</p>
