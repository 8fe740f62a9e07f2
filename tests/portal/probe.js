// The part of browser.py that runs in the page.
/* global probe */
{
  const scope = () => document.querySelector('dialog[open]') ?? document.body;
  const nameOf = (element) => element.ariaLabel ?? (element.labels?.[0] ?? element).textContent;

  // A link's page begins to load only some time after the click.
  let leaving = false;
  addEventListener('click', ({ target }) => (leaving ||= Boolean(target.hash) && target.hash !== location.hash));
  addEventListener('hashchange', () => (leaving = false));
  const rests = () => !leaving && !document.querySelector('progress:not([hidden]), [inert], dialog:not([open])');

  const paint = new OffscreenCanvas(1, 1).getContext('2d', { willReadFrequently: true });
  function luminance(color) {
    paint.fillStyle = color;
    paint.fillRect(0, 0, 1, 1);
    const [r, g, b] = Array.from(paint.getImageData(0, 0, 1, 1).data, (c) => (c <= 10 ? c / 3294 : ((c / 255 + 0.055) / 1.055) ** 2.4));
    return 0.2126 * r + 0.7152 * g + 0.0722 * b;
  }

  function background(element) {
    const color = getComputedStyle(element).backgroundColor;
    return color === 'rgba(0, 0, 0, 0)' ? background(element.parentElement) : color;
  }

  // Computes the contrast ratio as WCAG defines it. Level AA requires 4.5.
  function contrast(element) {
    const both = [getComputedStyle(element).color, background(element)].map((color) => luminance(color) + 0.05);
    return Math.max(...both) / Math.min(...both);
  }

  // While `held` is an array, responses are queued in it until the test releases them.
  // `reword` holds a text and its replacement in responses.
  // `lose` is a method whose responses are lost. The pauses between the retries are then skipped.
  const fetchNow = fetch;
  const setTimeoutNow = setTimeout;
  window.setTimeout = (work, ms) => setTimeoutNow(work, probe.lose && ms <= 4000 ? Math.min(ms, 5) : ms);
  window.fetch = async (url, options) => {
    const response = await fetchNow(url, options);
    if (probe.lose && options?.method === probe.lose) throw new TypeError('Failed to fetch');
    if (probe.held) await new Promise((resolve) => probe.held.push(resolve));
    if (probe.reword) return new Response((await response.text()).replace(...probe.reword), response);
    return response;
  };

  window.probe = {
    held: null,
    reword: null,
    lose: null,

    // Waiting inside the page is cheaper than polling from Python.
    async pause() {
      for (let i = 0; i < 200 && !rests(); i++) await new Promise((resolve) => setTimeout(resolve, 5));
    },

    text: () => rests() && document.body.innerText,
    focused: () => rests() && nameOf(document.activeElement),
    rows: () => [...document.querySelectorAll('tbody tr')].map((row) => [...row.cells].map((cell) => cell.textContent)),

    // Finds the first control with this name. A name that ends with "…" matches as a prefix.
    find(name) {
      const fits = (text) => (name.endsWith('…') ? text.startsWith(name.slice(0, -1)) : text === name);
      const controls = [...scope().querySelectorAll('a, button, input, select, textarea')];
      return rests() && controls.find((each) => fits(nameOf(each)) && each.checkVisibility());
    },

    point(name) {
      const control = this.find(name);
      if (!control) return null;
      control.scrollIntoView({ block: 'nearest' });
      const { x, y, width, height } = control.getClientRects()[0];
      const point = { x: x + width / 2, y: y + height / 2 };
      const news = document.elementFromPoint(point.x, point.y)?.closest('#news');
      if (!news || news.contains(control)) return point;
      news.querySelector('button').click(); // The message covers the control.
      return null;
    },

    enter(name, value) {
      const field = this.find(name);
      if (!field) return null;
      field.focus();
      if (field.type === 'file') return 'file';
      if (field.options || field.type === 'datetime-local') {
        field.value = field.options ? [...field.options].find((option) => option.text === value).value : value;
        return 'chosen';
      }
      field.select();
      return 'typed';
    },

    flaws() {
      const hasText = (element) => [...element.childNodes].some((node) => node.data?.trim()) && element.checkVisibility();
      const faint = [...scope().querySelectorAll('*')].filter((each) => hasText(each) && contrast(each) < 4.5);
      return [
        ...faint.map((each) => `too faint: ${each.textContent}`),
        [document.documentElement, scope()].some((each) => each.scrollWidth > each.clientWidth) && 'too wide',
        document.images.length !== 1 && 'text has become an image',
      ].filter(Boolean);
    },
  };
}
