// Takes the reader of an old address to the section that has moved. Only the browser knows the fragment, so no server
// can do that. The served manual and the site both use this script, and moved_pages.py makes its `data-moves`.
{
  const moves = new Map(Object.entries(JSON.parse(document.currentScript.dataset.moves)));

  function followMove() {
    const formerPage = new URLSearchParams(location.search).get("from") ?? "";
    const isSectionHere = document.getElementById(location.hash.slice(1)) !== null;
    const target = moves.get(formerPage + location.hash) ?? (isSectionHere ? undefined : moves.get(formerPage));
    if (target !== undefined) location.replace(target);
    else if (formerPage !== "") history.replaceState(null, "", location.pathname + location.hash);
  }

  followMove();
  addEventListener("hashchange", followMove);
}
