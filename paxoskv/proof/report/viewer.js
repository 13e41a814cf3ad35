// Explains the shape that is pointed at or focused. The arrow keys move the focus from shape to shape.
for (const box of document.querySelectorAll(".explanation")) {
  const shapes = [...box.parentNode.querySelectorAll("[tabindex]")];
  shapes.forEach((shape, index) => {
    shape.onmouseenter = shape.onfocus = () => (box.textContent = shape.querySelector("title").textContent);
    shape.onkeydown = (event) => {
      const next = shapes[index + { ArrowDown: 1, ArrowUp: -1 }[event.key]];
      if (!next) return;
      event.preventDefault();
      next.focus();
    };
  });
}
