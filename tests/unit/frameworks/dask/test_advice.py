"""Advice for problems of Dask workers."""

from frameworks.dask.advice import Advice
from frameworks.dask.sizing import Sizing


def test_killed_worker_error_gets_the_latest_problem_of_each_kind():
    advice, error = Advice(Sizing.of(1, 512)), Exception()
    advice.out_of_memory("w1", "killed")
    advice.out_of_memory("w2", "restarted")
    advice.cannot_unpickle("w3", "No module named 'mine'")
    advice.add_notes(error)
    memory, unpickling = error.__notes__
    assert memory.startswith("Worker w2 ran out of memory (restarted)")
    assert "MesosCluster(mem=...), now 512 MB" in memory
    assert unpickling.startswith("Worker w3 could not unpickle a task (No module named 'mine')")


def test_killed_worker_error_gets_no_note_without_a_known_problem():
    error = Exception()
    Advice(Sizing.of(1, 512)).add_notes(error)
    assert not hasattr(error, "__notes__")
