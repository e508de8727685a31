// The site's search finds only sections that have every word. search_index.py appends this script to the search's
// worker, so that a search without results is repeated with fewer words. A question is searched without its
// "How do I", whose short words would match the wrong sections.

(() => {
  const [SETUP, QUERY] = [0, 2]; // the types of the generator's messages
  const WORDS_MAX = 12; // each word can cost a search
  const QUESTION = /^how (to|(do|can) (i|we|you)) |\?$/gi;
  const handle = self.onmessage;
  let allText = "";

  /** The generator's worker responds to a query before its handler returns. */
  function resultCount(query, words) {
    const post = self.postMessage;
    let count = 0;
    self.postMessage = ({ data }) => (count = data.pagination.total);
    handle({ data: { type: QUERY, data: { ...query, input: words.join(" ") } } });
    self.postMessage = post;
    return count;
  }

  /** Leaves out the words that the manual lacks, and if that is not enough, the word that says least. */
  function wordsWithResults(query, words) {
    const known = words.filter((word) => allText.includes(word.toLowerCase()));
    const whole = [words, known].find((some) => resultCount(query, some) > 0);
    if (whole) return whole;
    const shorter = known.map((_, index) => known.toSpliced(index, 1)).map((some) => ({ some, count: resultCount(query, some) }));
    return shorter.filter(({ count }) => count > 0).sort((one, other) => one.count - other.count)[0]?.some ?? words;
  }

  self.onmessage = (event) => {
    const { type, data } = event.data;
    if (type === SETUP) allText = data.items.map(({ title, path, text }) => `${title} ${path} ${text}`).join(" ").toLowerCase();
    const words = type === QUERY && typeof data.input === "string" ? data.input.trim().replace(QUESTION, "").split(/\s+/) : [];
    if (words.length > 0 && words.length <= WORDS_MAX) data.input = wordsWithResults(data, words).join(" ");
    handle(event);
  };
})();
